package e2e

import (
	"context"
	"fmt"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// awaitNYC2 waits until the DNS server of h resolves a node in the datacenter nyc2.
func awaitNYC2(t *testing.T, h *clustertest.Host, node string) {
	t.Helper()
	r := net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, h.Address(clustertest.DNS))
	}}
	name := node + ".node.nyc2.sd.example."
	testkit.Eventually(t, h.Name+" resolves "+name, func() error {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		_, err := r.LookupHost(ctx, name)
		return err
	})
}

// awaitOwnDatacenter waits until an agent reports nyc2, and gossips with the member.
func awaitOwnDatacenter(t *testing.T, agent, member *clustertest.Host) {
	t.Helper()
	awaitNYC2(t, agent, member.Name)
	awaitNYC2(t, member, agent.Name)
	testkit.Eventually(t, agent.Name+" gossips with "+member.Name, func() error {
		out, err := agent.Run("consul", "members", "-status=alive", "-http-addr="+agent.Address(clustertest.ConsulHTTP))
		if !strings.Contains(out, member.Name) || !strings.Contains(out, "nyc2") || strings.Contains(out, "dc1") {
			return fmt.Errorf("got %v:\n%s", err, out)
		}
		return nil
	})
}

var nyc2 = []string{"--datacenter", "NYC2", "--domain", "sd.example."}

// TestDatacenterSurvivesFailoverRestoreAndEnrollment tells the names only to the first start of the
// first member.
func TestDatacenterSurvivesFailoverRestoreAndEnrollment(t *testing.T) {
	t.Parallel()
	discovery := clustertest.Listen(clustertest.Gossip, clustertest.DNS)
	c := clustertest.New(t, clustertest.Server, 1, discovery)
	first := c.Admin
	first.Start(nyc2...)
	agent := c.NewAgent("web1")
	agent.Start()
	awaitOwnDatacenter(t, agent, first)
	testkit.Check(t, os.WriteFile(c.Path("code"), []byte(c.Must("backup", "recovery", "create")), 0o600))

	standby := c.NewStandby("standby")
	discovery(standby)
	standby.Start("--datacenter", "sfo1")
	promote := []string{"standby", "promote", "--data-dir", standby.DataDir}
	standby.Refused(promote, `created with the datacenter "nyc2"`)
	testkit.Check(t, standby.Stop())
	standby.Start()
	standby.Must(promote...)
	awaitOwnDatacenter(t, agent, standby)
	standby.Retry("backup", "create", c.Path("all.backup"))
	first.Kill()
	standby.Kill()

	agent.Kill()
	agent.Launch()
	agent.Eventually("the agent knows its datacenter without a server", func() error {
		var self struct{ Config struct{ Datacenter string } }
		if err := agent.Call(clustertest.ConsulHTTP, "GET /v1/agent/self", nil, &self); err != nil {
			return err
		}
		if self.Config.Datacenter != "nyc2" {
			t.Fatalf("the restarted agent is in %q, want nyc2", self.Config.Datacenter)
		}
		return nil
	})

	restored := c.NewHost("restored")
	discovery(restored)
	restored.Must("restore", c.Path("all.backup"), "--code-file", c.Path("code"), "--name", restored.Name, "--data-dir", restored.DataDir, "--advertise-host", restored.IP)
	restored.Start()
	if out := restored.Retry("status", "--check=false"); !strings.Contains(out, "nyc2 (DNS domain sd.example)") {
		t.Errorf("want the names in the status of the restored cluster, got:\n%s", out)
	}
	restored.Retry("consul", "enroll", agent.Name, "-out", agent.Path("identity"))
	awaitOwnDatacenter(t, agent, restored)
}

func TestDatacenterCannotBeChanged(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, clustertest.Server, 1, clustertest.Listen(clustertest.Gossip, clustertest.DNS))
	first := c.Admin
	first.Start(nyc2...)
	c.Put("color", "blue")
	testkit.Check(t, first.Stop())
	first.Refused(append(first.Args(), "--datacenter", "dc1"), `created with the datacenter "nyc2"`)
	first.Refused(append(first.Args(), "--domain", "consul", "--force-new-cluster"), `created with the domain "sd.example"`)
	first.Start("--force-new-cluster")
	if got := c.Get("color"); got != "blue" {
		t.Errorf("color = %q after the refusals, want blue", got)
	}

	joiner, token := c.NewMember(), c.Path("token")
	testkit.Check(t, os.WriteFile(token, []byte(c.Must("token", "create")), 0o600))
	joiner.Refused(append(joiner.Args(), "--join-file", token, "--datacenter", "sfo1"), `created with the datacenter "nyc2"`)
	testkit.Check(t, os.RemoveAll(joiner.DataDir)) // the token must not be bound to the first key
	joiner.Start("--join-file", token)
	awaitNYC2(t, joiner, first.Name)

	agent := c.NewAgent("web1")
	agent.Refused(append(agent.Args(), "-datacenter", "dc1"), "cannot be changed", "nyc2")

	// An identity from `cert issue` lacks the names, so the agent learns them from a member.
	testkit.Check(t, os.RemoveAll(agent.Path("identity")))
	c.Must("cert", "issue", "agent", "--name", agent.Name, "--out", agent.Path("identity"))
	agent.Refused(append(agent.Args(), "-datacenter", "dc1"), "cannot be changed", "nyc2")
	agent.Start()
	awaitOwnDatacenter(t, agent, first)
}

func TestDatacenterOfListedMembersMustAgree(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, clustertest.Server, 2, clustertest.Listen(clustertest.DNS), clustertest.Flags("--config", "files/holdfast.yaml"))
	args := append([]string{"init", "--out", "files"}, nyc2...)
	for _, m := range c.Members {
		args = append(args, "--hosts", m.Name+"="+m.Address(clustertest.Public))
	}
	c.Must(args...)
	founder, other := c.Members[0], c.Members[1]
	founder.Launch("--datacenter", "dc1")
	other.Launch()
	other.AwaitLog("the datacenter or the domain is different on " + founder.Name)
	founder.Kill()
	founder.Launch()
	awaitNYC2(t, other, founder.Name)
}

func TestDatacenterChangeIsReportedBySnapshotRestore(t *testing.T) {
	t.Parallel()
	from := clustertest.Start(t, clustertest.Server, 1, clustertest.Listen(clustertest.ConsulHTTP, clustertest.DNS), clustertest.Flags(nyc2...))
	awaitNYC2(t, from.Admin, from.Admin.Name)
	testkit.Check(t, from.Admin.Call(clustertest.ConsulHTTP, "PUT /v1/catalog/register", `{"Node": "db1", "Address": "192.0.2.1"}`, nil))
	_, snapshot, err := from.Admin.Request(clustertest.ConsulHTTP, "GET /v1/snapshot", "")
	testkit.Check(t, err)
	into := clustertest.Start(t, clustertest.Server, 1, clustertest.Listen(clustertest.ConsulHTTP))
	into.Admin.AwaitLog("serving discovery")
	for h, warns := range map[*clustertest.Host]bool{from.Admin: false, into.Admin: true} {
		_, report, err := h.Request(clustertest.ConsulHTTP, "PUT /v1/snapshot", snapshot)
		if err != nil || strings.Contains(report, `from the datacenter "nyc2", but this cluster is "dc1"`) != warns {
			t.Errorf("got %q and %v, want a warning: %t", report, err, warns)
		}
	}
	if _, nodes, _ := into.Admin.Request(clustertest.ConsulHTTP, "GET /v1/catalog/nodes", ""); !strings.Contains(nodes, "db1") || strings.Contains(nodes, "nyc2") {
		t.Errorf("want db1 and no node in nyc2, got %s", nodes)
	}
}
