package agent

import (
	"testing"

	"github.com/hashicorp/serf/serf"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestAgentFindsServerThatReturns: the server returns without its data, so it contacts no agent.
func TestAgentFindsServerThatReturns(t *testing.T) {
	t.Parallel()
	for name, restarts := range map[string]bool{"the agent keeps running": false, "the agent restarts": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d, k := openDirectory(t), key(t, 32)
			server := func(name string, port int) (*Agent, func()) {
				o := gossiping(t, d, name, k)
				o.Gossip.Port, o.Gossip.Tags["role"] = port, "consul"
				s := build(t, o)
				return s, start(t, s)
			}
			port := testkit.FreePort(t)
			one, stopOne := server("node-01", port)
			two, stopTwo := server("node-02", testkit.FreePort(t))
			o := gossiping(t, d, "node-03", k)
			o.Gossip.noReconnect = true
			a := build(t, o)
			stop := start(t, a)
			joined(t, a, one)
			joined(t, a, two)
			stopOne()
			stopTwo()
			if restarts {
				stop()
				attempted := make(chan struct{})
				o.Gossip.OnFirstJoinAttempt = func() { close(attempted) }
				a = build(t, o)
				start(t, a)
				<-attempted
			} else {
				testkit.Until(t, "the agent has lost both servers", func() bool { return len(viewOf(a.gossip.serf.Members()).failed) == 2 })
			}
			one, _ = server("node-01", port)
			testkit.Until(t, "the agent and the server see each other", func() bool {
				return statusOf(a, "node-01") == MemberAlive && statusOf(one, "node-03") == MemberAlive
			})
		})
	}
}

func TestReconnectTrafficIsBounded(t *testing.T) {
	t.Parallel()
	for alive, want := range map[int]int{1: 1, 8: 8, 200: 8, 5000: 156} {
		draws, parts := 0, 0
		for i := 0; i == 0 || i < draws; i++ {
			if (poolView{alive: alive}).takesPart(func(n int) int { draws = n; return i }) {
				parts++
			}
		}
		if got := alive * parts / draws; got != want {
			t.Errorf("%d of %d agents take part in a round, want %d", got, alive, want)
		}
	}
	server := map[string]string{"role": "consul"}
	members := []serf.Member{{Status: serf.StatusFailed}, {Status: serf.StatusLeft, Tags: server}, {Status: serf.StatusFailed, Tags: server}}
	for live, want := range []int{1, 1, 0} {
		if got := viewOf(members).lost(); len(got) != want {
			t.Errorf("with %d live servers, the agent contacts %d members, want %d", live, len(got), want)
		}
		members = append(members, serf.Member{Status: serf.StatusAlive, Tags: server})
	}
}
