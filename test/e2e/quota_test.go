package e2e

import (
	"net/http"
	"os"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestEveryMemberEnforcesAQuotaAfterARestart(t *testing.T) {
	t.Parallel()
	for _, mode := range []clustertest.Mode{clustertest.Server, clustertest.Etcd} {
		t.Run(string(mode), func(t *testing.T) {
			t.Parallel()
			c, value := clustertest.New(t, mode, 3), strings.Repeat("v", 900)
			if mode == clustertest.Etcd {
				c.CA, c.Admin.Env = nil, []string{"HOLDFAST_ENDPOINTS=http://" + c.Admin.Address(clustertest.Client)}
			}
			c.Start()
			c.Put("/batch/1", value)
			if out := c.Admin.Retry("quota", "set", "/batch/", "1KiB"); !strings.Contains(out, "it uses 980 B") {
				t.Errorf("quota set printed %q, want the size of the prefix", out)
			}
			c.Members[1].Kill()
			c.Start()
			for _, h := range c.Members {
				at := "--endpoints=" + h.URL(clustertest.Client)
				c.Must("quota", "list", at) // it waits for the scan
				c.Admin.Refused([]string{"ctl", at, "put", "/batch/2", value}, "etcdserver: mvcc: database space exceeded")
				c.Must("ctl", at, "put", "/shop/1", value)
			}
			if out := c.Must("status"); !strings.Contains(out, "no problems found") || !strings.Contains(out, "holdfast quota list") || strings.Contains(out, "/batch/") {
				t.Errorf("the status is\n%s\nwant no problem, and advice that names no prefix", out)
			}
			for _, h := range c.Members {
				if out := c.Must("status", "--endpoints="+h.URL(clustertest.Client)); strings.Count(out, " 1 on ") != len(c.Members) {
					t.Errorf("the status of %s is\n%s\nwant one refused write on each member", h, out)
				}
			}
			at := "--endpoints=" + c.Admin.URL(clustertest.Client)
			_, revision, _ := strings.Cut(c.Must("ctl", at, "del", "/batch/1", "-w", "fields"), `"Revision" : `)
			c.Must("ctl", at, "compact", strings.Fields(revision)[0])
			c.Admin.Retry("ctl", at, "put", "/batch/2", value)
		})
	}
}

func TestConsulServersEnforceAQuotaForAgents(t *testing.T) {
	t.Parallel()
	c := clustertest.Start(t, clustertest.Consul, 1)
	agent := c.NewAgent("agent")
	agent.Start()
	c.Admin.Retry("quota", "set", "batch/", "1KiB", "--endpoints", c.Admin.URL(clustertest.ConsulHTTP))
	txn := `[{"KV":{"Verb":"set","Key":"batch/1","Value":"` + strings.Repeat("v", 2000) + `"}}]`
	for _, h := range []*clustertest.Host{c.Members[0], agent} {
		for key, want := range map[string]int{"batch/1": http.StatusInsufficientStorage, "shop/1": http.StatusOK} {
			if status, body, err := h.Request(clustertest.ConsulHTTP, "PUT /v1/kv/"+key, strings.Repeat("v", 2000)); status != want {
				t.Errorf("%s answers a write of %s with %d %q (%v), want %d", h, key, status, body, err, want)
			}
		}
		if status, body, err := h.Request(clustertest.ConsulHTTP, "PUT /v1/txn", txn); status != http.StatusInsufficientStorage {
			t.Errorf("%s answers a transaction with %d %q (%v), want 507", h, status, body, err)
		}
	}
}

func TestApplyDeclaresQuotas(t *testing.T) {
	t.Parallel()
	c := clustertest.Start(t, clustertest.Server, 1)
	file := c.Path("apply.yaml")
	for _, step := range []struct{ file, output, export string }{
		{"quotas: {etcd: {/a.b/: {size: 1MiB}}, consul-kv: {shop/: {size: 1500}}}", "create quotas.etcd./a.b/", "size: 1 MiB"},
		{"quotas: {etcd: {/a.b/: {size: 2MiB}}}", "update quotas.etcd./a.b/", "size: 2 MiB"},
		{"quotas: {etcd: {/a.b/: {absent: true}}}", "remove quotas.etcd./a.b/", "shop/"},
	} {
		testkit.Check(t, os.WriteFile(file, []byte(step.file), 0o600))
		if out := c.Must("apply", "-f", file); !strings.Contains(out, step.output) {
			t.Errorf("%s: apply printed %q, want %q", step.file, out, step.output)
		}
		export := c.Must("apply", "--export")
		if !strings.Contains(export, step.export) {
			t.Errorf("%s: the export is\n%s\nwant %q in it", step.file, export, step.export)
		}
		testkit.Check(t, os.WriteFile(file, []byte(export), 0o600))
		c.Must("apply", "--check", "-f", file)
	}
	testkit.Check(t, os.WriteFile(file, []byte("quotas:\n  consul-kv:\n    /shop/: {size: 1MiB}\n"), 0o600))
	c.Admin.Refused([]string{"apply", "-f", file}, "line 3", "do not begin with a slash")
}
