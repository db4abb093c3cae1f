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

// judged returns the members that run the binary under test. A member counts as not answering while
// it lists another number of voters, because Autopilot may have removed a dead server.
func (w *world) judged(voters int) (members []availability.Member) {
	for _, h := range w.members {
		if h.released || h.etcd {
			continue
		}
		members = append(members, availability.Member{Name: h.name, Status: func(context.Context) (*admintypes.Status, error) {
			s, r := new(admintypes.Status), w.ask("%s", checkLine(h))
			if !r.decode(s) || s.Quorum.Voters != voters {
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
// model no longer counts.
func (w *world) checkReported(lost *host) {
	outage := availability.Outage{What: lost.name + " has been down", Reduced: true}
	if err := outage.Await(context.Background(), w.judged(len(w.members)+1)...); err != nil {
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
	if err := availability.AwaitCleared(context.Background(), w.judged(len(w.members))...); err != nil {
		for _, h := range w.members {
			w.record("await %s", checkLine(h))
		}
		failf("%v", err)
	}
}
