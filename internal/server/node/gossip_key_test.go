package node_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// rotateGossip replaces the key, and waits until so many agents have it.
func (m *testMember) rotateGossip(agents int) {
	m.t.Helper()
	body := "{}"
	testkit.Eventually(m.t, "the agents have the new gossip key", func() error {
		var answer admintypes.GossipRotation
		status := m.admin(http.MethodPost, "gossip-key", body, &answer)
		if status == http.StatusOK { // gossip begins a moment after the member
			if body = `{"finish":true}`; answer.Agents == agents {
				return nil
			}
		}
		return fmt.Errorf("got status %d and %+v, want %d agents", status, answer, agents)
	})
}

func (m *testMember) gossipKey() string {
	m.t.Helper()
	var answer admintypes.KeyAnswer
	m.admin(http.MethodGet, "gossip-key", "", &answer)
	return answer.Key
}

// TestRotateGossipKey replaces the key of two members that gossip, and one of them starts again.
func TestRotateGossipKey(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	one, two, silent := server(t, "one"), server(t, "two"), server(t, "silent")
	for _, m := range []*testMember{one, two} {
		m.Config.Listen.Gossip = inprocess.Address(t)
	}
	one.Start()
	one.rotateGossip(1)
	first := one.gossipKey()
	two.Config.Join = one.token()
	two.Start()
	one.rotateGossip(2) // two has not found one yet, and misses the change
	if next := two.gossipKey(); next == first || next == "" {
		t.Error("the cluster still has the former key")
	}
	two.Stop()
	two.Start()
	two.rotateGossip(2)

	silent.Start()
	if code, text := silent.adminAnswer(http.MethodPost, "gossip-key", "{}"); code == http.StatusOK || !strings.Contains(string(text), "--listen-gossip") {
		t.Errorf("a member without gossip: %d %s", code, text)
	}
}
