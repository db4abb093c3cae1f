package lifecycle

import (
	"context"
	"fmt"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/test/availability"
)

// This file applies the invariant of package availability in all modes. The writer applies it too.

func checkLine(h *host) string {
	line := fmt.Sprintf("on %s status --check --endpoints $(url %[1]s) -o json", h)
	if h.agent != nil {
		return "with_token " + line
	}
	return line
}

// judged returns the members that run the binary under test. A response with another number of
// voters is passed to miscounted, and is an error, so the wait for a right response continues.
func (w *world) judged(voters int, miscounted func(voters int)) (members []availability.Member) {
	for _, h := range w.members {
		if h.released || h.etcd {
			continue
		}
		members = append(members, availability.Member{Name: h.name, Status: func(context.Context) (*admintypes.Status, error) {
			s, r := new(admintypes.Status), w.ask("%s", checkLine(h))
			if !r.decode(s) {
				return nil, fmt.Errorf("`%s` prints no status; %s", checkLine(h), r)
			}
			if s.Quorum.Voters != voters {
				miscounted(s.Quorum.Voters)
				return nil, fmt.Errorf("`%s` does not show %d voters; %s", checkLine(h), voters, r)
			}
			if r.ok() != (len(s.Needs) == 0) {
				failf("the exit code of `%s` contradicts its output; %s", checkLine(h), r)
			}
			return s, nil
		}})
	}
	return members
}

// checkReported requires that every member reports the loss of a voter, which is down and which the
// model no longer counts. The check ends early only if Autopilot has removed a dead Consul server.
func (w *world) checkReported(lost *host) {
	ctx, removed := context.WithCancel(context.Background())
	defer removed()
	members := w.judged(len(w.members)+1, func(voters int) {
		if lost.agent != nil && voters == len(w.members) {
			removed()
		}
	})
	if len(members) == 0 { // all members run a release or etcd
		return
	}
	outage := availability.Outage{What: lost.name + " has been down", Reduced: true}
	if err := outage.Await(ctx, members...); err != nil && ctx.Err() == nil {
		for _, h := range w.members {
			w.record("refused %s", checkLine(h))
		}
		failf("%v", err)
	}
}

// checkCleared requires that no member reports an outage, now that all members serve clients, and
// that no status has hidden the failures of the writer.
func (w *world) checkCleared() {
	if err := w.writer.hiddenOutage(); err != nil {
		failf("%v", err)
	}
	if err := availability.AwaitCleared(context.Background(), w.judged(len(w.members), func(int) {})...); err != nil {
		for _, h := range w.members {
			w.record("await %s", checkLine(h))
		}
		failf("%v", err)
	}
}
