package upgrade

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// The client agents of the golden data. Each has a directory of its name.
const (
	keptAgent    = "kept"
	revokedAgent = "revoked"
)

// WriteAgents creates NAME-agents.tar.gz and NAME-agents.json in out, unless the mode has no client
// agents. The archive contains a member and two agents, one of which was revoked. Under `holdfast
// server`, the agents were enrolled. Under a Consul server, they took part in a migration to TLS.
func WriteAgents(t testkit.TB, binary string, w Way, out string) error {
	if !w.discovery {
		return nil
	}
	w.fill = func(g *golden) error { return g.fillAgents(w) }
	return write(t, binary, w, filepath.Join(out, w.Name+"-agents"), func(g *golden) error { return g.shutDown() })
}

func (g *golden) fillAgents(w Way) error {
	if w.Name == "server" {
		g.Must("access", "add", "shop", "--service", "shop", "--consul-token", "--out", "shop")
		for _, name := range []string{keptAgent, revokedAgent} {
			g.Retry("consul", "enroll", name, "-out", g.Path(name, "identity")) // the member may not gossip yet
		}
	}
	kept, revoked := g.agent(w, keptAgent), g.agent(w, revokedAgent)
	kept.Start()
	revoked.Start()
	g.register(kept, "before")
	g.register(revoked, "before")
	if w.Name == "server" {
		g.Must("cert", "revoke", "agent", "--name", revokedAgent)
	} else {
		g.Must("consul", "tls", "migrate", "-yes")
		g.Must("consul", "tls", "host", "revoke", revokedAgent)
	}
	revoked.Kill()
	if w.Name == "server" {
		g.Retry("rotate", "gossip")
	}
	_ = kept.Stop() // Consul's exit status is 1 after a stop without leaving
	return nil
}

// agent returns a client agent in the directory of s, without starting it. Cluster.NewAgent would
// enroll the agent again.
func (s *Server) agent(w Way, name string) *clustertest.Host {
	s.t.Helper()
	hosts := clustertest.New(s.t, clustertest.Consul, 0)
	hosts.CA, hosts.GossipKey = nil, ""
	a := hosts.NewAgent(name)
	a.Binary, a.Env, a.Dir, a.DataDir = s.Binary, s.Env, s.Path(name), s.Path(name, "data")
	a.Config["leave_on_terminate"] = false
	testkit.Check(s.t, os.MkdirAll(a.Dir, 0o700))
	if w.Name == "server" {
		token, err := os.ReadFile(s.Path("shop", "consul-token"))
		testkit.Check(s.t, err)
		hosts.Token, a.Flags = strings.TrimSpace(string(token)), []string{"-identity", a.Path("identity")}
		return a
	}
	hosts.Token, hosts.GossipKey = managementToken, b64(goldenKey)
	a.Config["retry_join"], a.Config["retry_interval"] = []string{s.Address(clustertest.Gossip)}, "200ms"
	a.Config["acl"] = map[string]any{"enabled": true, "tokens": map[string]string{"agent": managementToken}}
	return a
}

// instance is an entry of the catalog for the service shop.
type instance struct{ ID, Node, ServiceID string }

// find returns the catalog's entry for an instance of the service shop on an agent.
func (s *Server) find(a *clustertest.Host, id string) (instance, error) {
	var all []instance
	if err := s.Call(clustertest.ConsulHTTP, "GET /v1/catalog/service/shop", nil, &all); err != nil {
		return instance{}, err
	}
	for _, i := range all {
		if i.Node == a.Name && i.ServiceID == id {
			return i, nil
		}
	}
	return instance{}, fmt.Errorf("the catalog lists %+v, want the instance %s on %s", all, id, a)
}

// register adds an instance of the service shop to an agent, and waits until the catalog of s lists it.
func (s *Server) register(a *clustertest.Host, id string) (found instance) {
	s.t.Helper()
	a.Eventually(a.Name+" accepts a service", func() error {
		return a.Call(clustertest.ConsulHTTP, "PUT /v1/agent/service/register", map[string]any{"Name": "shop", "ID": id}, nil)
	})
	a.Eventually("the catalog lists the service", func() (err error) {
		found, err = s.find(a, id)
		return err
	})
	return found
}
