package consulagent_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/server/consulagent"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// consulServer is the configuration of a Consul server on ports of its own.
func consulServer(t *testing.T, name string) *config.Config {
	t.Helper()
	c := config.ConsulAgent()
	c.Name, c.DataDir = name, filepath.Join(t.TempDir(), name)
	a := c.Consul
	a.Server, a.Bootstrap, a.Datacenter, a.Domain, a.AllowPlaintext = true, true, "dc1", "consul", true
	a.Bind, a.Host, a.GossipPort, a.RPCPort, a.RetryInterval = "127.0.0.1", "127.0.0.1", testkit.FreePort(t), testkit.FreePort(t), 100*time.Millisecond
	a.Gossip, a.RPC = fmt.Sprintf("127.0.0.1:%d", a.GossipPort), fmt.Sprintf("127.0.0.1:%d", a.RPCPort)
	a.HTTP = []string{fmt.Sprintf("http://127.0.0.1:%d", testkit.FreePort(t))}
	c.Listen.Peer = config.MustURLs("http://" + a.RPC)
	c.Advertise.Host, c.Advertise.Peer = a.Host, c.Listen.Peer
	c.Raft.Heartbeat, c.Raft.Election = 20*time.Millisecond, 200*time.Millisecond
	a.Autopilot.ServerStabilizationTime = 0
	return c
}

// runConsul runs an agent until stop, and returns its log. With ready it waits for a leader.
func runConsul(t *testing.T, c *config.Config, ready bool) (log *member, stop func()) {
	t.Helper()
	m, end := launchConsul(t, c, ready)
	return m, func() { end(false) }
}

// launchConsul is runConsul whose agent may leave the cluster when it ends.
func launchConsul(t *testing.T, c *config.Config, ready bool) (log *member, end func(leave bool)) {
	t.Helper()
	m := &member{t: t, config: c}
	own, agent := *c, *c.Consul
	own.Consul = &agent
	a, err := consulagent.Start(t.Context(), &own, m.env(), consulagent.Hooks{})
	if err != nil {
		t.Fatalf("%s: %v\n%s", c.Name, err, m.log)
	}
	end = func(leave bool) {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		if err := a.Stop(ctx, leave); err != nil {
			t.Errorf("%s: stop: %v\n%s", c.Name, err, m.log)
		}
	}
	if ready {
		select {
		case <-a.Ready():
		case <-time.After(30 * time.Second):
			t.Fatalf("%s did not get ready\n%s", c.Name, m.log)
		}
	}
	return m, end
}

// TestConsulOverData: a wish that a server's data directory does not follow is named in the log, and one that it follows is not.
func TestConsulOverData(t *testing.T) {
	t.Parallel()
	c := consulServer(t, "one")
	_, stop := runConsul(t, c, true)
	stop()
	m, stop := runConsul(t, c, true)
	stop()
	for _, text := range []string{"has no effect", "is not served"} {
		if strings.Contains(m.log.String(), text) {
			t.Errorf("a restart with the same wishes: %q\n%s", text, m.log)
		}
	}
	c.Consul.Bootstrap, c.Consul.Expect = false, 3
	m, stop = runConsul(t, c, true)
	stop()
	m.logs("bootstrap_expect has no effect")
	c.Consul.Server, c.Consul.Expect = false, 0
	m, stop = runConsul(t, c, false)
	stop()
	m.logs("a server's state, which is not served")
}

// TestConsulNodeID: a changed node_id is the catalog's at once, whichever it was before.
func TestConsulNodeID(t *testing.T) {
	t.Parallel()
	c := consulServer(t, "one")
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
		m, stop := runConsul(t, c, true)
		testkit.Until(t, "the catalog has the id "+id, func() bool {
			text := nodes()
			return strings.Contains(text, `"Node":"one"`) && strings.Contains(text, `"ID":"`+id)
		})

		stop()
	}
}

// TestConsulGossipKey: where gossip must not be plain text, an agent starts without a key only if it was given one before.
func TestConsulGossipKey(t *testing.T) {
	t.Parallel()
	c := consulServer(t, "one")
	c.Consul.GossipSealed = true
	m := &member{t: t, config: c}
	if a, err := consulagent.Start(t.Context(), c, m.env(), consulagent.Hooks{}); err == nil || !strings.Contains(err.Error(), "gossip has no key") {
		if err == nil {
			check(t, a.Stop(t.Context(), false))
		}
		t.Fatalf("no key: %v", err)
	}
	for _, key := range []string{"X4SYOinf2pTAcAHRhpj7dA==", ""} {
		c.Consul.GossipKey = key
		m, stop := runConsul(t, c, true)
		stop()
		if strings.Contains(m.log.String(), "gossip: not encrypted") {
			t.Errorf("with the key %q gossip is plain text", key)
		}
	}
}

// TestTwoClusters: servers of clusters with data of their own that are told to join each other say that they are apart.
func TestTwoClusters(t *testing.T) {
	t.Parallel()
	one, two, third := consulServer(t, "one"), consulServer(t, "two"), consulServer(t, "third")
	first, stop := runConsul(t, one, true)
	defer stop()
	_, stop = runConsul(t, two, true)
	stop()

	third.Consul.Bootstrap, third.Consul.Retry = false, []string{one.Consul.Gossip}
	m, stop := runConsul(t, third, true)
	defer stop()
	m.logs("promoted to a voting member")
	two.Consul.Retry = []string{one.Consul.Gossip}
	m, stop = runConsul(t, two, true)
	defer stop()
	m.logs("the gossip pool contains servers from another cluster")
	first.logs("two (" + two.Consul.RPC + "): each cluster has its own data")
	if text := first.log.String(); strings.Contains(text, "third (") {
		t.Errorf("a server that was taken in counts as one of another cluster:\n%s", text)
	}
}
