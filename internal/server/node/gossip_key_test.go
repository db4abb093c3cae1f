package node_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// rotateGossip replaces the key, and waits until so many agents have it.
func (m *member) rotateGossip(agents int) {
	m.t.Helper()
	limit, tick := time.NewTimer(time.Minute), time.NewTicker(200*time.Millisecond)
	defer limit.Stop()
	defer tick.Stop()
	body := "{}"
	for {
		var answer admintypes.GossipRotation
		if m.admin(http.MethodPost, "gossip-key", body, &answer) == http.StatusOK { // gossip begins a moment after the member
			if body = `{"finish":true}`; answer.Agents == agents {
				return
			}
		}
		select {
		case <-tick.C:
		case <-limit.C:
			m.t.Fatalf("%+v\n%s", answer, m.log)
		}
	}
}

func (m *member) gossipKey() string {
	m.t.Helper()
	var answer admintypes.KeyAnswer
	m.admin(http.MethodGet, "gossip-key", "", &answer)
	return answer.Key
}

// TestRotateGossipKey replaces the key of two members that gossip, and one of them starts again.
func TestRotateGossipKey(t *testing.T) {
	t.Parallel()
	one, two, silent := server(t, "one"), server(t, "two"), server(t, "silent")
	for _, m := range []*member{one, two} {
		m.config.Listen.Gossip = fmt.Sprintf("127.0.0.1:%d", testkit.FreePort(t))
	}
	one.start()
	one.rotateGossip(1)
	first := one.gossipKey()
	two.config.Join = one.token()
	two.start()
	one.rotateGossip(2) // two has not found one yet, and misses the change
	if next := two.gossipKey(); next == first || next == "" {
		t.Error("the cluster still has the former key")
	}
	two.stop()
	two.start()
	two.rotateGossip(2)

	silent.start()
	if code, text := silent.adminAnswer(http.MethodPost, "gossip-key", "{}"); code == http.StatusOK || !strings.Contains(string(text), "--listen-gossip") {
		t.Errorf("a member without gossip: %d %s", code, text)
	}
}
