package consulagent_test

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestConsulOverData: a wish that a server's data directory does not follow is named in the log, and one that it follows is not.
func TestConsulOverData(t *testing.T) {
	t.Parallel()
	m := inprocess.NewConsul(t, "one")
	c := m.Config
	m.Start()
	m.Stop()
	m.Start()
	m.Stop()
	for _, text := range []string{"has no effect", "is not served"} {
		if m.Log.Contains(text) {
			t.Errorf("a restart with the same wishes: %q\n%s", text, m.Log)
		}
	}
	c.Consul.Bootstrap, c.Consul.Expect = false, 3
	m.Start()
	m.Stop()
	m.AwaitLog("bootstrap_expect has no effect")
	c.Consul.Server, c.Consul.Expect = false, 0
	m.Launch()
	m.Stop()
	m.AwaitLog("a server's state, which is not served")
}

// TestConsulNodeID: a changed node_id is the catalog's at once, whichever it was before.
func TestConsulNodeID(t *testing.T) {
	t.Parallel()
	m := inprocess.NewConsul(t, "one")
	c := m.Config
	nodes := func() string {
		resp, err := http.Get(c.Consul.HTTP[0] + "/v1/catalog/nodes")
		check(t, err)
		defer resp.Body.Close()
		data, err := io.ReadAll(resp.Body)
		check(t, err)
		return string(data)
	}
	for _, id := range []string{"", "11111111-2222-3333-4444-555555555555", "22222222-2222-3333-4444-555555555555", "11111111-2222-3333-4444-555555555555"} {
		c.Consul.NodeID = id
		m.Start()
		testkit.Until(t, "the catalog has the id "+id, func() bool {
			text := nodes()
			return strings.Contains(text, `"Node":"one"`) && strings.Contains(text, `"ID":"`+id)
		})

		m.Stop()
	}
}

// TestConsulGossipKey: where gossip must not be plain text, an agent starts without a key only if it was given one before.
func TestConsulGossipKey(t *testing.T) {
	t.Parallel()
	m := inprocess.NewConsul(t, "one")
	c := m.Config
	c.Consul.GossipSealed = true
	m.StartFails("gossip has no key")
	for _, key := range []string{"X4SYOinf2pTAcAHRhpj7dA==", ""} {
		c.Consul.GossipKey = key
		m.Start()
		m.Stop()
		if m.Log.Contains("gossip: not encrypted") {
			t.Errorf("with the key %q gossip is plain text", key)
		}
	}
}

// TestTwoClusters: servers of clusters with data of their own that are told to join each other say that they are apart.
func TestTwoClusters(t *testing.T) {
	t.Parallel()
	one, two, third := inprocess.NewConsul(t, "one"), inprocess.NewConsul(t, "two"), inprocess.NewConsul(t, "third")
	one.Start()
	two.Start()
	two.Stop()
	third.Config.Consul.Bootstrap, third.Config.Consul.Retry = false, []string{one.Config.Consul.Gossip}
	third.Start()
	third.AwaitLog("promoted to a voting member")
	two.Config.Consul.Retry = []string{one.Config.Consul.Gossip}
	two.Start()
	two.AwaitLog("the gossip pool contains servers from another cluster")
	one.AwaitLog("two (" + two.Config.Consul.RPC + "): each cluster has its own data")
	if text := one.Log.String(); strings.Contains(text, "third ("+third.Config.Consul.RPC) {
		t.Errorf("a server that was taken in counts as one of another cluster:\n%s", text)
	}
}
