package consulagent

import (
	"errors"
	"testing"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/consul/agentapi"
)

// TestFreeOnlyForAdmission: an earlier release bootstraps once enough servers answer ErrNotMember. A
// server that recovers, or waits for its cluster, must not count.
func TestFreeOnlyForAdmission(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ seen, leaderSeen, free bool }{
		"new":                   {free: true},
		"waits for its cluster": {seen: true},
		"asks for admission":    {seen: true, leaderSeen: true, free: true},
	} {
		a := &Agent{config: config.ConsulAgent()}
		a.config.Consul.Server = true
		a.formation.Store(&formationState{Seen: c.seen})
		a.leaderSeen.Store(c.leaderSeen)
		if _, err := (serverDirectory{a}).Servers(t.Context(), a.system); err == nil || errors.Is(err, agentapi.ErrNotMember) != c.free {
			t.Errorf("%s: other servers get %v", name, err)
		}
		if servers, err := (agentDirectory{a}).Servers(t.Context(), a.system); err != nil || len(servers) > 0 {
			t.Errorf("%s: clients get %v, %v", name, servers, err)
		}
	}
}
