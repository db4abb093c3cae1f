package e2e

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// topArgs returns the arguments of `holdfast top`. Only `holdfast server` writes a client context.
func topArgs(c *clustertest.Cluster, flags ...string) []string {
	switch c.Mode {
	case clustertest.Etcd:
		flags = append(flags, "--endpoints", c.Admin.URL(clustertest.Client),
			"--cacert", c.CA.CertFile(), "--cert", c.ClientCert.CertFile(), "--key", c.ClientCert.KeyFile())
	case clustertest.Consul:
		flags = append(flags, "--endpoints", c.Admin.URL(clustertest.ConsulHTTP))
	}
	return append([]string{"top"}, flags...)
}

// topCaller returns the first caller that `holdfast top` lists.
func topCaller(t *testing.T, c *clustertest.Cluster, flags ...string) admintypes.CallerUsage {
	t.Helper()
	var u admintypes.Usage
	testkit.Check(t, json.Unmarshal([]byte(c.Must(topArgs(c, append(flags, "-o", "json")...)...)), &u))
	if len(u.Callers) == 0 {
		t.Fatalf("top %v lists no caller, want at least one", flags)
	}
	return u.Callers[0]
}

func TestTopNamesTheWriterAndItsPrefix(t *testing.T) {
	for mode, kind := range map[clustertest.Mode]string{clustertest.Server: "subject", clustertest.Etcd: "certificate", clustertest.Consul: "address"} {
		t.Run(string(mode), func(t *testing.T) {
			c := clustertest.Start(t, mode, 3)
			c.Put("shop/color", "blue")
			c.Put("batch/jobs/1", strings.Repeat("x", 200_000))
			c.Get("batch/jobs/1")
			if got := topCaller(t, c, "--sort", "written"); got.Kind != kind || got.BytesWritten < 200_000 || got.BytesRead < 200_000 {
				t.Errorf("got %+v, want a caller of the kind %s that has written and read 200,000 bytes", got, kind)
			}
			if got := topCaller(t, c, "--sort", "written", "--interval", "1ms"); got.BytesWritten >= 200_000 {
				t.Errorf("got %+v, want no earlier writes in an interval", got)
			}
			if out := c.Must(topArgs(c, "--by", "prefix")...); !strings.Contains(out, "--prefix batch/\n") {
				t.Errorf("got %q, want a command that drills down into batch/", out)
			}
			c.Admin.Refused(topArgs(c, "--lease", "1f"), "no member knows a holder")
			if mode != clustertest.Consul {
				testkit.Check(t, c.Members[1].Call(clustertest.Client, "POST /v3/lease/grant", `{"ID":31,"TTL":600}`, nil))
				if got := topCaller(t, c, "--lease", "1f"); got.Kind != kind || got.Leases != 1 {
					t.Errorf("got %+v, want the holder of one lease", got)
				}
			}
			for _, m := range c.Members[1:] {
				m.Kill()
			}
			if out := c.Must(topArgs(c)...); !strings.Contains(out, "The totals count since") {
				t.Errorf("got %q without a quorum, want the table of the remaining member", out)
			}
		})
	}
}

func TestTopNamesAnEtcdUserOnlyToRoot(t *testing.T) {
	c := clustertest.Start(t, clustertest.Etcd, 1)
	post := func(path, body string, out any) {
		t.Helper()
		testkit.Check(t, c.Admin.Call(clustertest.Client, "POST /v3/auth/"+path, body, out))
	}
	post("user/add", `{"name":"root","password":"secret"}`, nil)
	post("user/add", `{"name":"shop","password":"secret"}`, nil)
	post("user/grant", `{"user":"root","role":"root"}`, nil)
	post("enable", "{}", nil)
	var login struct{ Token string }
	post("authenticate", `{"name":"root","password":"secret"}`, &login)
	c.Token = login.Token
	c.Put("color", "blue")
	if got := topCaller(t, c, "--sort", "written", "--user", "root:secret"); got.Kind != "user" || got.Name != "root" {
		t.Errorf("got %+v, want the user root", got)
	}
	c.Admin.Refused(topArgs(c, "--user", "shop:secret"), "permission denied")
}

func TestTopNamesTheTokenBehindAnAgent(t *testing.T) {
	const secret = "6f1c0d3e-0000-4000-8000-000000000001"
	c := clustertest.New(t, clustertest.Consul, 1, func(h *clustertest.Host) {
		h.Config["acl"] = map[string]any{"enabled": true, "default_policy": "deny", "tokens": map[string]string{"initial_management": secret, "agent": secret}}
		h.Env = append(h.Env, "CONSUL_HTTP_TOKEN="+secret)
	})
	c.Token = secret
	c.Start()
	agent := c.NewAgent("web1")
	agent.Start()
	var token struct{ AccessorID, SecretID string }
	testkit.Check(t, c.Admin.Call(clustertest.ConsulHTTP, "PUT /v1/acl/token", `{"Policies":[{"Name":"global-management"}]}`, &token))
	var session struct{ ID string }
	agent.Eventually("the agent creates a session", func() error {
		return agent.Call(clustertest.ConsulHTTP, "PUT /v1/session/create?token="+token.SecretID, "{}", &session)
	})
	if got := topCaller(t, c, "--session", session.ID); got.Kind != "token" || got.Name != token.AccessorID || got.Sessions != 1 {
		t.Errorf("got %+v, want the token %s with one session", got, token.AccessorID)
	}
	if status, _, err := agent.Request(clustertest.ConsulHTTP, "GET /v1/kv/a?token=forged", ""); status != http.StatusForbidden {
		t.Errorf("an unknown token got status %d (%v), want 403", status, err)
	}
	if out := c.Must(topArgs(c, "-o", "json")...); strings.Contains(out, "forged") || strings.Contains(out, secret) || strings.Contains(out, token.SecretID) {
		t.Errorf("got %s, want no secret", out)
	}
	testkit.Check(t, agent.Call(clustertest.ConsulHTTP, "PUT /v1/session/destroy/"+session.ID, nil, nil))
	c.Admin.Refused(topArgs(c, "--session", session.ID), "no member knows a holder")
}
