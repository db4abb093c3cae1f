package health

import (
	"context"
	"fmt"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/store/replica"
)

func at(second int) time.Time { return time.Unix(int64(1000+second), 0) }

// TestOwnCondition samples a member every five seconds, from second 0 to second 30.
func TestOwnCondition(t *testing.T) {
	t.Parallel()
	type sample func(second uint64, s *replica.Status, w *workload)
	for name, test := range map[string]struct {
		sample             sample
		leaderless, behind seconds
	}{
		"idle":                {func(uint64, *replica.Status, *workload) {}, 0, 0},
		"busy":                {func(n uint64, s *replica.Status, w *workload) { s.Applied, s.Last, w.waiting = 1e6*n, 1e6*(n+3), true }, 0, 0},
		"always 8 s late":     {func(n uint64, s *replica.Status, _ *workload) { s.Applied, s.Last = n, n+8 }, 0, 30},
		"receives no entries": {func(_ uint64, _ *replica.Status, w *workload) { w.newest = 1 }, 0, 30},
		"hung disk":           {func(_ uint64, _ *replica.Status, w *workload) { w.waiting = true }, 0, 30},
		"corrupt state":       {func(_ uint64, s *replica.Status, _ *workload) { s.Stalled = true }, 0, 30},
		"catches up":          {func(n uint64, s *replica.Status, _ *workload) { s.Applied, s.Last = n/30, 1 }, 0, 0},
		"entries are dropped": {func(n uint64, s *replica.Status, _ *workload) { s.Last = 1 - n/30 }, 0, 0},
		"no leader":           {func(n uint64, s *replica.Status, _ *workload) { s.LeaderContact = at(int(min(n, 10))) }, 20, 0},
		"idle single member":  {func(_ uint64, s *replica.Status, _ *workload) { s.LeaderContact, s.Peers = at(0), nil }, 0, 0},
		"restarted learner":   {func(_ uint64, s *replica.Status, w *workload) { s.Learner, *w = true, workload{newest: 9} }, 0, 30},
		"serving learner":     {func(_ uint64, s *replica.Status, w *workload) { s.Learner, w.newest = true, 9 }, 0, 30},
	} {
		var own ownCondition
		var got *condition
		for second := 0; second <= 30; second += 5 {
			s, w := replica.Status{LeaderContact: at(second), Peers: make([]replica.PeerStatus, 2)}, workload{ready: true}
			test.sample(uint64(second), &s, &w)
			got = own.observe(s, w, at(second))
		}
		if got.Leaderless != test.leaderless || got.Behind != test.behind {
			t.Errorf("%s: got %+v, want leaderless for %v and behind for %v", name, got, test.leaderless, test.behind)
		}
	}
}

func peerWithID(id uint64) replica.PeerStatus { return replica.PeerStatus{ID: id} }

func TestConditionOfAnEarlierRelease(t *testing.T) {
	t.Parallel()
	one, three, four := admintypes.HexID(1), admintypes.HexID(3), admintypes.HexID(4)
	p := probe{peer: peerWithID(2), self: 1, newest: 9, status: replica.Status{Peers: []replica.PeerStatus{peerWithID(2), peerWithID(3), peerWithID(4)}}}
	c := contacts{by: map[uint64]contact{}}
	report := fmt.Appendf(nil, `{"leader":"","appliedIndex":5,"silent":{%q:1,%q:40}}`, one, three)
	c.record(p, report, nil, at(0))
	got := c.record(p, report, nil, at(20)).report.Condition
	if want := (condition{Unreachable: map[string]seconds{three: 40, four: 20}, Leaderless: 20, Behind: 20}); fmt.Sprint(*got) != fmt.Sprint(want) {
		t.Errorf("got %+v, want %+v", *got, want)
	}
	c.record(p, nil, context.DeadlineExceeded, at(25))
	if got := c.record(p, report, nil, at(60)).report.Condition; got.Leaderless != 0 || got.Behind != 0 || got.Unreachable[four] != 0 {
		t.Errorf("after a restart of the peer, got %+v, want new measurements", *got)
	}
}

func TestNewConnectionEndsTheReportOfAFailedProbe(t *testing.T) {
	t.Parallel()
	c, p := contacts{by: map[uint64]contact{}}, probe{peer: peerWithID(2)}
	c.record(p, nil, replica.ErrUnreachable, at(0))
	x := c.record(p, nil, replica.ErrUnreachable, at(5))
	if !x.stillFails(p.peer) || x.failing.length(at(12)) != 12 {
		t.Errorf("got %+v, want a failure since second 0", x)
	}
	if p.peer.ActiveSince = at(6); x.stillFails(p.peer) {
		t.Error("a restarted peer counts as unreachable until the next probe")
	}
	if x = c.record(p, nil, context.DeadlineExceeded, at(10)); !x.stillFails(p.peer) {
		t.Error("a connected peer that does not respond counts as reachable")
	}
}

func TestStartIsReportedAtOnce(t *testing.T) {
	t.Parallel()
	for _, learner := range []bool{false, true} {
		var own ownCondition
		for _, ready := range []bool{false, true} {
			if got := own.observe(replica.Status{Learner: learner}, workload{ready: ready}, at(0)); got.Starting == ready {
				t.Errorf("learner = %t, ready = %t: got %+v, want starting only until the member is ready", learner, ready, got)
			}
		}
	}
}

func TestOvertakenReportIsDiscarded(t *testing.T) {
	t.Parallel()
	c := contacts{by: map[uint64]contact{}}
	c.record(probe{peer: peerWithID(2), began: at(1)}, []byte(`{"condition":{}}`), nil, at(1))
	c.record(probe{peer: peerWithID(2), began: at(0)}, []byte(`{"condition":{"starting":true}}`), nil, at(2))
	if c.of(2).report.Condition.Starting {
		t.Error("the member counts as starting, want the result of the later request")
	}
}
