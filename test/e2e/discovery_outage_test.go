package e2e

import (
	"context"
	"fmt"
	"net"
	"os"
	"slices"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// webAgent enrolls an agent that serves DNS and has the service "web" at the given address.
func webAgent(c *clustertest.Cluster, name, address string) *clustertest.Host {
	h := c.NewAgent(name)
	h.Config = map[string]any{"services": []any{map[string]any{"name": "web", "address": address}}}
	return h
}

// awaitWeb waits until the DNS server of h returns exactly the given addresses for "web".
func awaitWeb(t *testing.T, h *clustertest.Host, want ...string) {
	t.Helper()
	r := net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, h.Address(clustertest.DNS))
	}}
	testkit.Eventually(t, h.Name+" resolves the service", func() error {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		got, err := r.LookupHost(ctx, "web.service.consul.")
		if slices.Sort(got); !slices.Equal(got, want) {
			return fmt.Errorf("got %v and %v, want %v", got, err, want)
		}
		return nil
	})
}

// TestDiscoveryAfterRevocationAndWithoutQuorum revokes a running agent. With one of three members
// left, a new agent starts, and then that member and another agent restart.
func TestDiscoveryAfterRevocationAndWithoutQuorum(t *testing.T) {
	t.Parallel()
	const kept, withdrawn = "192.0.2.1", "192.0.2.2"
	c := clustertest.Start(t, clustertest.Server, 3, clustertest.Listen(clustertest.Gossip, clustertest.DNS))
	first, revoked, late := webAgent(c, "first", kept), webAgent(c, "revoked", withdrawn), c.NewAgent("late")
	first.Start()
	revoked.Start()
	awaitWeb(t, first, kept, withdrawn)
	c.Must("access", "remove", "revoked")
	last := c.Members[2]
	awaitWeb(t, last, kept)

	c.Members[0].Kill()
	c.Members[1].Kill()
	late.Launch()
	awaitWeb(t, late, kept)
	testkit.Check(t, last.Stop())
	first.Kill()
	last.Launch()
	first.Launch()
	for _, h := range []*clustertest.Host{last, first, late} {
		awaitWeb(t, h, kept)
	}

	c.Members[0].Start()
	c.Members[1].Start()
	last.AwaitLog("serving discovery")
	c.Admin.Retry("consul", "enroll", "revoked", "-out", revoked.Path("next"))
	for _, name := range []string{"key.pem", "cert.pem"} {
		testkit.Check(t, os.Rename(revoked.Path("next", name), revoked.Path("identity", name)))
	}
	awaitWeb(t, last, kept, withdrawn)
}
