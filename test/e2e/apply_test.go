package e2e

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

const applyFile = `
cas:
  web:
    permit: ["dns:Example.com"]
    policy: {sans: ["dns:**.example.com"], life: 30d}
    acme: {enabled: true, networks: [10.0.0.1/8]}
    est: {enabled: true}
subjects:
  shop: {etcd-rw: [/shop/], services: [shop], consul-sessions: true}
  monitor: {roles: [operator]}
grants:
  shop: {ca: web, client: true, hosts: [shop.example.com], ttl: 365d}
  pods:
    ca: web
    ttl: 90d
    hosts: ["{kubernetes.io/serviceaccount/name}.example.com"]
    oidc:
      issuer: https://issuer.example
      audience: holdfast
      claims: {kubernetes.io/namespace: shop}
      jwks: '{"keys":[{"kty":"OKP","crv":"Ed25519","x":"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}'
`

type applyReport struct {
	Changed                               bool
	Changes, Skipped, Missing, Undeclared []struct{ Entry string }
}

// applyText applies text, and expects an exit code.
func applyText(t *testing.T, h *clustertest.Host, text string, code int, flags ...string) (r applyReport) {
	t.Helper()
	var stderr strings.Builder
	cmd := h.Command(append([]string{"apply", "-f", "-", "-o", "json"}, flags...)...)
	cmd.Stdin, cmd.Stderr = strings.NewReader(text), &stderr
	out, err := cmd.Output()
	if cmd.ProcessState.ExitCode() != code || code != 1 && json.Unmarshal(out, &r) != nil {
		t.Errorf("apply %s: got %v, want exit code %d and a report:\n%s%s", flags, err, code, out, &stderr)
	}
	return r
}

func TestApplyOnAllHostsConvergesAndRevivesNothing(t *testing.T) {
	t.Parallel()
	c := clustertest.Start(t, clustertest.Server, 3)
	h := c.Members[0]
	h.Must("backup", "recovery", "create")
	file := applyFile + "backup: {keep: 30d, to: " + h.Path("backups") + "}\n"
	applyText(t, h, file, 3, "--check")
	applyText(t, h, strings.Replace(file, "keep: 30d", "keep: 1s", 1), 1)
	testkit.Check(t, os.WriteFile(h.Path("plain"), nil, 0o600))
	applyText(t, h, applyFile+"backup: {to: "+h.Path("plain", "backups")+"}\n", 1)
	issuer := httptest.NewTLSServer(http.NotFoundHandler())
	defer issuer.Close()
	applyText(t, h, applyFile+"  down: {ca: web, ttl: 1d, oidc: {issuer: '"+issuer.URL+"', audience: a, claims: {sub: b}}}\n", 1)
	if got := strings.TrimSpace(h.Must("apply", "--export")); got != "{}" {
		t.Fatalf("a check or an invalid file has created %s", got)
	}
	var runs sync.WaitGroup
	for _, m := range c.Members {
		runs.Go(func() { applyText(t, m, file, 0) })
	}
	runs.Wait()
	if r := applyText(t, h, file, 0); r.Changed || len(r.Undeclared) > 0 {
		t.Errorf("the second run reports %+v, want no changes and no duplicates", r)
	}
	h.Must("access", "add", "shop", "--out", h.Path("shop")) // tests the certificate

	h.Must("ca", "grant", "web", "--to", "manual", "--client")
	token := strings.TrimSpace(h.Must("ca", "grant", "web", "--to", "ci"))
	for _, format := range []string{"text", "json"} {
		exported := h.Must("apply", "--export", "-o", format)
		if r := applyText(t, h, exported, 0, "--check"); len(r.Undeclared) != 1 || strings.Contains(exported, token) {
			t.Errorf("the export leaves out %v, want only the request token", r.Undeclared)
		}
	}

	h.Must("access", "remove", "shop")
	h.Must("ca", "revoke-grant", pkitypes.GrantID("pods"))
	if r := applyText(t, h, file, 3); r.Changed || len(r.Skipped) != 3 {
		t.Errorf("after the revocations, got %+v, want three skipped entries", r)
	}
	const absent = "{subjects: {monitor: {absent: true}}, backup: {absent: true}}"
	if first, second := applyText(t, h, absent, 0), applyText(t, h, absent, 0); len(first.Changes) != 2 || second.Changed {
		t.Errorf("got %+v and %+v, want two removals and then none", first, second)
	}
}

func TestApplyWatchWaitsForTheMemberAndFollowsTheFile(t *testing.T) {
	t.Parallel()
	socket := filepath.Join(testkit.SocketDir(t), "admin.sock")
	c := clustertest.New(t, clustertest.Server, 1, clustertest.Flags("--admin-socket", socket))
	sidecar := c.NewHost("sidecar")
	write := func(text string) { testkit.Check(t, os.WriteFile(sidecar.Path("apply.yaml"), []byte(text), 0o600)) }
	write(applyFile)
	p := sidecar.Spawn("apply", "-f", sidecar.Path("apply.yaml"), "--watch", "--endpoints", "unix://"+socket)
	p.AwaitLog("retrying")
	c.Start()
	p.AwaitLog("now matches")
	write("subjects: [")
	p.AwaitLog("apply.yaml: line 1")
	write("subjects: {monitor: {absent: true}}")
	p.AwaitLog("remove subjects.monitor")
	testkit.Check(t, p.Stop())

	// The member also refuses a run whose plan predates the removal.
	status, body, err := c.Admin.Request(clustertest.Client, "POST /holdfast/v1/access/add", `{"name":"monitor","roles":["operator"],"declared":true}`)
	if !strings.Contains(body, "was removed") {
		t.Errorf("got %d %s (%v), want a refusal", status, body, err)
	}
	c.Admin.Must("access", "add", "monitor", "--role", "operator", "--out", c.Admin.Path("monitor"))
	applyText(t, c.Admin, applyFile, 0, "--check")
}

func TestStatusReportsDeclaredGrantUntilItIsRenewed(t *testing.T) {
	t.Parallel()
	h := clustertest.Start(t, clustertest.Server, 1).Admin
	applyText(t, h, applyFile, 0)
	h.Must("access", "add", "shop", "--out", h.Path("shop"))
	h.Must("cert", "issue", "web", "--profile", "server", "--name", "shop.example.com", "--host", "shop.example.com", "--out", h.Path("tls"),
		"--client-cert", h.Path("shop", "cert.pem"), "--client-key", h.Path("shop", "key.pem"))
	applyText(t, h, strings.Replace(applyFile, "ttl: 365d", "expires: "+time.Now().Add(-time.Hour).Format(time.RFC3339), 1), 3)
	testkit.Until(t, "status reports the grant", func() bool {
		out, _ := h.Run("status", "-o", "json")
		return strings.Contains(out, "grant-ends")
	})
	applyText(t, h, applyFile, 0)
	h.Retry("status")
	h.Must("cert", "renew", h.Path("tls"))
}

func TestApplyKeepsWhatAnAdminWithdrew(t *testing.T) {
	t.Parallel()
	h := clustertest.Start(t, clustertest.Server, 1).Admin
	applyText(t, h, applyFile, 0)
	h.Must("access", "add", "shop", "--update", "--etcd-ro", "/shop/")
	h.Must("ca", "acme", "web", "--off")
	h.Must("ca", "est", "web", "--off")
	applyText(t, h, h.Must("apply", "--export"), 0)
	if r := applyText(t, h, applyFile, 3); r.Changed || len(r.Skipped) != 3 {
		t.Errorf("got %+v, want three skipped entries", r)
	}
	status, body, err := h.Request(clustertest.Client, "POST /holdfast/v1/access/add",
		`{"name":"shop","rules":[{"space":"etcd","name":"/shop/","prefix":true,"access":"write"}],"update":true,"declared":true}`)
	if !strings.Contains(body, "withdrawn") {
		t.Errorf("an outdated plan got %d %s (%v), want a refusal", status, body, err)
	}
	h.Must("access", "add", "shop", "--update", "--etcd-rw", "/shop/")
	applyText(t, h, "subjects: {shop: {etcd-rw: [/shop/, /new/]}}", 0, "--name", "shop")

	// A removal by an earlier release leaves only such a revocation.
	h.Must("cert", "issue", "client", "--name", "former", "--out", h.Path("former"))
	h.Must("cert", "revoke", "client", "--name", "former", "--reason", "privilegeWithdrawn")
	applyText(t, h, "subjects: {former: {discover: true}}", 3, "--name", "former")

	if r := applyText(t, h, "subjects: {pods: {absent: true}}", 0, "--name", "pods"); !r.Changed {
		t.Error("an absent name has kept its grant")
	}
}

func TestApplyFailsWhileADeletedEntryHasAccess(t *testing.T) {
	t.Parallel()
	h := clustertest.Start(t, clustertest.Server, 1).Admin
	statusNames := func(entry string) bool {
		out, _ := h.Run("status", "-o", "json")
		return strings.Contains(out, entry+" is missing")
	}
	applyText(t, h, applyFile, 0)
	h.Must("access", "add", "manual", "--etcd-ro-all", "--out", h.Path("manual"))

	const truncated = "subjects: {shop: {etcd-rw: [/shop/], services: [shop], consul-sessions: true}}"
	for _, flags := range [][]string{{"--check"}, nil, nil} {
		if r := applyText(t, h, truncated, 3, flags...); r.Changed || len(r.Missing) != 3 {
			t.Errorf("apply %s reports %+v, want no change, and a subject and two grants as missing", flags, r)
		}
	}
	applyText(t, h, "{}", 0, "--name", "other")
	applyText(t, h, applyFile, 0, "--name", "outdated")
	applyText(t, h, truncated, 3)
	testkit.Until(t, "status reports a grant, although another file has succeeded", func() bool {
		return statusNames("grants.shop") || statusNames("grants.pods")
	})

	h.Must("ca", "revoke-grant", pkitypes.GrantID("pods"))
	h.Must("apply", "--forget", "grants.shop")
	testkit.Until(t, "status reports the subject", func() bool { return statusNames("subjects.monitor") })

	h.Must("access", "remove", "monitor")
	h.Retry("status", "--check")
	if r := applyText(t, h, truncated, 0); len(r.Undeclared) != 5 {
		t.Errorf("got %+v, want the CA with its two sections, the subject manual and the grant shop as undeclared", r)
	}
}
