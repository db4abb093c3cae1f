package probe

import (
	"sync/atomic"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// listen opens a probe port for m, and returns a function that sends a request to it.
func listen(t *testing.T, m *inprocess.Member) func(method, path string) int {
	m.Config.Listen.Probe = config.URLs{{Scheme: "http", Host: inprocess.Address(t)}}
	s, err := Listen(t.Context(), m.Config, m.Env)
	testkit.Check(t, err)
	t.Cleanup(func() { testkit.Check(t, s.Close()) })
	m.Env.Started = s.Follow
	return func(method, path string) int {
		status, body := m.Request(nil, method, m.Config.Listen.Probe.String()+path, "")
		if len(body) > 0 {
			t.Errorf("%s reveals %q", path, body)
		}
		return status
	}
}

func TestProbesFollowOnlyTheirOwnMember(t *testing.T) {
	t.Parallel()
	a, b := inprocess.NewServer(t, "a"), inprocess.NewServer(t, "b")
	send := listen(t, b)
	want := func(when string, status int) {
		t.Helper()
		if live, ready := send("GET", "/livez"), send("GET", "/readyz"); live != 200 || ready != status {
			t.Errorf("%s: /livez %d and /readyz %d, want 200 and %d", when, live, ready, status)
		}
	}
	want("before the start", 503)
	inprocess.FormCluster(a, b)
	want("as a voter", 200)
	if send("GET", "/metrics") != 404 || send("GET", "/readyz/leader") != 404 || send("POST", "/readyz") != 405 {
		t.Error("the port serves more than the two probes")
	}
	a.Stop()
	testkit.Until(t, "the leader is lost", func() bool { return b.Node.Replica.Status().Leader == 0 })
	want("without a quorum", 200)
	b.Stop()
	want("between two starts", 503)

	var waits atomic.Bool
	b.Env.Waiting = func(string) { waits.Store(true) }
	b.Launch()
	testkit.Until(t, "the member says that it waits", waits.Load)
	want("restarted without a quorum", 503)
	a.Launch()
	b.AwaitReady()
	want("after catching up", 200)
}

func TestOnlyAVoterThatAppliesItsLogHasCaughtUp(t *testing.T) {
	for _, s := range []replica.Status{{Learner: true}, {RepairSince: time.Unix(1, 0)}, {Stalled: true}, {Committed: maxBacklog + 1}} {
		if caughtUp(s) {
			t.Errorf("%+v counts as caught up", s)
		}
	}
	if !caughtUp(replica.Status{Committed: maxBacklog}) || !caughtUp(replica.Status{Applied: 1}) {
		t.Error("a busy voter does not count as caught up")
	}
}
