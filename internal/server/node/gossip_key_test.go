package node_test

import (
	"net/http"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/server/memberagent"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func gossipKey(m *inprocess.Member) string {
	m.T.Helper()
	answer, _ := api.GossipKey.Call(m.T.Context(), m, api.None{})
	return answer.Key
}

// TestRotateGossipKey replaces the key of two members that gossip, and one of them starts again.
func TestRotateGossipKey(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	one, two, silent := inprocess.NewServer(t, "one"), inprocess.NewServer(t, "two"), inprocess.NewServer(t, "silent")
	for _, m := range []*inprocess.Member{one, two} {
		m.Config.Listen.Gossip = inprocess.Address(t)
	}
	one.Start()
	one.RotateGossipKey(1)
	first := gossipKey(one)
	two.Config.Join = one.JoinToken()
	two.Start()
	one.RotateGossipKey(2) // two has not found one yet, and misses the change
	if next := gossipKey(two); next == first || next == "" {
		t.Error("the cluster still has the former key")
	}
	two.Stop()
	two.Start()
	two.RotateGossipKey(2)

	silent.Start()
	if code, text := silent.AdminAnswer(http.MethodPost, "gossip-key", "{}"); code == http.StatusOK || !strings.Contains(string(text), "--listen-gossip") {
		t.Errorf("a member without gossip: %d %s", code, text)
	}
}

func TestGossipStartsAfterQuorumReturns(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	members := inprocess.StartServers(t, 2)
	m := members[0]
	members[1].Stop()
	n := m.Node
	withGossip := &memberagent.Agent{Runtime: n.Runtime(), Core: n.Core, Data: n.Data, Authority: n.Authority, Binder: n.Binder(), Raft: n.Raft, Keys: n.AgentForTest().Keys}
	withGossip.Config = new(*n.Config)
	withGossip.Config.Listen.Gossip = inprocess.Address(t)
	n.Life.Work.Go(func() { withGossip.Run(nil) })
	m.AwaitLog("failed to start gossip; retrying")
	members[1].Start()
	m.AwaitLog("serving discovery")
}
