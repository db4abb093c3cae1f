// Package smoke is the short end-to-end test of each mode that `make test` runs. It needs no program
// other than the binary.
package smoke

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestWritesSurviveLossOfLeaderAndRestart(t *testing.T) {
	t.Parallel()
	for _, mode := range []clustertest.Mode{clustertest.Server, clustertest.Etcd, clustertest.Consul} {
		t.Run(string(mode), func(t *testing.T) {
			t.Parallel()
			c := clustertest.Start(t, mode, 3)
			c.Put("color", "blue")
			c.Leader().Kill()
			c.Settle()
			c.Put("shape", "round")
			for _, m := range c.Members {
				m.Kill()
			}
			c.Start()
			c.AddMember()
			testkit.Check(t, c.Members[0].Stop())
			c.Settle()
			for key, want := range map[string]string{"color": "blue", "shape": "round", "size": ""} {
				if got := c.Get(key); got != want {
					t.Errorf("%s = %q, want %q", key, got, want)
				}
			}
		})
	}
}

func TestSnapshotOnEveryHostWhileAMemberIsDown(t *testing.T) {
	t.Parallel()
	c := clustertest.Start(t, clustertest.Server, 3)
	first := c.Members[0]
	first.Eventually("the first host's context lists all members", func() error {
		if out, err := first.Run("ctl", "endpoint", "health"); strings.Count(out, "is healthy") != 3 {
			return fmt.Errorf("got %q (%v), want three healthy endpoints", out, err)
		}
		return nil
	})
	c.Put("color", "turquoise")
	first.Kill()
	c.Settle()
	for _, m := range c.Members {
		m.Must("ctl", "--dial-timeout", "1m", "snapshot", "save", m.Path("snapshot.db"))
		if data, err := os.ReadFile(m.Path("snapshot.db")); !strings.Contains(string(data), "turquoise") {
			t.Errorf("%s: the snapshot lacks the last write (%v)", m, err)
		}
	}
}

func TestServiceOfAnAgentReachesTheCatalog(t *testing.T) {
	t.Parallel()
	for _, c := range []*clustertest.Cluster{
		clustertest.Start(t, clustertest.Server, 1, clustertest.Listen(clustertest.Gossip, clustertest.ConsulHTTP)),
		clustertest.Start(t, clustertest.Consul, 1),
	} {
		agent := c.NewAgent("web1")
		agent.Config["service"] = map[string]string{"name": "web"}
		agent.Start()
		agent.Eventually(fmt.Sprintf("the catalog in the mode %s lists the service", c.Mode), func() error {
			var found []struct{ Node string }
			if err := c.Admin.Call(clustertest.ConsulHTTP, "GET /v1/catalog/service/web", nil, &found); len(found) != 1 || found[0].Node != "web1" {
				return fmt.Errorf("got %v (%v), want one instance on web1", found, err)
			}
			return nil
		})
	}
}

func TestStandbyServesAllWritesAfterFailover(t *testing.T) {
	t.Parallel()
	c := clustertest.Start(t, clustertest.Server, 1)
	standby := c.NewStandby("standby")
	standby.DataDir = standby.Path(strings.Repeat("data", 30)) // too long for the address of its control socket
	standby.Start()
	c.Put("color", "blue")
	standby.Must("standby", "promote", "--data-dir", standby.DataDir)
	c.Members = []*clustertest.Host{standby}
	c.Settle()
	if got := c.Get("color"); got != "blue" {
		t.Errorf("color = %q, want blue", got)
	}
}
