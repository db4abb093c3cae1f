package upgrade

import (
	"bytes"
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
)

// TestGoldenClientAgents starts a member and its client agents on their released directories. The
// agent in good standing has to reconnect as the same node, and the revoked agent has to stay out.
func TestGoldenClientAgents(t *testing.T) {
	t.Parallel()
	for _, w := range Ways() {
		if !w.discovery {
			continue
		}
		eachFormat(t, w.Name+"-agents", w.Name, func(t *testing.T, format string) {
			s, r := open(t, format, w.Name+"-agents", time.Minute)
			check(t, s.Open(w, &r))
			kept, revoked := s.agent(w, keptAgent), s.agent(w, revokedAgent)
			var before instance
			s.Eventually("the catalog has the release's service", func() (err error) {
				before, err = s.find(kept, "before")
				return err
			})
			revoked.Launch()
			kept.Start()
			if after := s.register(kept, "after"); after.ID != before.ID || after.ID == "" {
				t.Errorf("the agent has the node ID %q, want %q", after.ID, before.ID)
			}
			var services map[string]any
			check(t, kept.Call(clustertest.ConsulHTTP, "GET /v1/agent/services", nil, &services))
			if services["before"] == nil {
				t.Errorf("the agent has the services %v, want the release's service too", services)
			}
			awaitGossip(s.Host, kept)
			s.AwaitLog("tls: certificate is revoked")
			revoked.Kill()

			finishUpgrade(t, s, w, &r)
			if w.Name == "server" {
				renewIdentity(t, s, kept)
				s.Refused([]string{"cert", "renew", revoked.Path("identity")}, "revoked")
			}
			s.register(kept, "finished")
		})
	}
}

// awaitGossip waits until a member sees an agent alive, which needs a common gossip key.
func awaitGossip(m, agent *clustertest.Host) {
	type gossiper struct {
		Name   string
		Status int
	}
	m.Eventually(agent.Name+" is alive in gossip", func() error {
		var all []gossiper
		err := m.Call(clustertest.ConsulHTTP, "GET /v1/agent/members", nil, &all)
		if err == nil && !slices.Contains(all, gossiper{agent.Name, 1}) {
			err = fmt.Errorf("the pool has %v", all)
		}
		return err
	})
}

// renewIdentity renews the certificate of an enrolled agent, with only that certificate as proof.
func renewIdentity(t *testing.T, s *Server, agent *clustertest.Host) {
	t.Helper()
	before, err := os.ReadFile(agent.Path("identity", "cert.pem"))
	check(t, err)
	s.Must("cert", "renew", agent.Path("identity"))
	after, err := os.ReadFile(agent.Path("identity", "cert.pem"))
	if check(t, err); bytes.Equal(before, after) {
		t.Error("the agent has the release's certificate after a renewal, want a new certificate")
	}
}
