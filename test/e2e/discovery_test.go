package e2e

import (
	"bytes"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// TestServerAuthorizesDiscoveryByCertificate: three members of `holdfast server` serve discovery with certificates instead of ACLs, gossip under
// the cluster's own key, and answer an agent that has a certificate of the cluster.
func TestServerAuthorizesDiscoveryByCertificate(t *testing.T) {
	t.Parallel()
	const n = 3
	s := fixture.WithClients(t, clustertest.Start(t, clustertest.Server, n, clustertest.Listen(clustertest.ConsulHTTP, clustertest.DNS, clustertest.Gossip)))
	host := s.NewHost("web1")
	ask := func(i int, conf *tls.Config, method, path, body string) (int, string) {
		tr := &http.Transport{TLSClientConfig: conf, DisableKeepAlives: true}
		defer tr.CloseIdleConnections()
		r, err := http.NewRequestWithContext(t.Context(), method, s.Members[i].URL(clustertest.ConsulHTTP)+path, strings.NewReader(body))
		testkit.Check(t, err)
		a, err := (&http.Client{Transport: tr, Timeout: 10 * time.Second}).Do(r)
		if err != nil {
			return 0, err.Error()
		}
		defer a.Body.Close()
		data, _ := io.ReadAll(a.Body)
		return a.StatusCode, string(data)
	}
	admin, _ := s.Issue("admin", "boss")
	holder, _ := s.Issue("client", "app")
	for i := range n {
		fixture.AwaitResponse(t, s.Members[i], "/v1/catalog/nodes", fixture.ResponseWith(`"m0"`, `"m1"`, `"m2"`))
		fixture.AwaitResponse(t, s.Members[i], "/v1/health/state/passing", fixture.ResponseWith(`"m0"`, `"m1"`, `"m2"`))
	}
	if status, body := ask(0, admin, http.MethodPut, "/v1/kv/x", "y"); status != 200 || !strings.Contains(body, "true") {
		t.Errorf("an admin's write: got %d %s, want true", status, body)
	}
	for name, refused := range map[string]*tls.Config{"nobody": {InsecureSkipVerify: true}, "a client": holder} {
		if status, body := ask(0, refused, http.MethodPut, "/v1/kv/x", "z"); status == 200 {
			t.Errorf("a write by %s: got %s, want a refusal", name, body)
		}
		if status, body := ask(0, refused, http.MethodGet, "/v1/catalog/nodes", ""); status == 200 && strings.Contains(body, "m0") {
			t.Errorf("a read by %s: got %s, want no nodes", name, body)
		}
	}
	// An agent: its certificate, the members' issuer, and the gossip key, which only an admin is told.
	s.Must("cert", "issue", "agent", "--profile", "agent", "--name", "web1", "--out", "web1")
	issuer := s.Path("member.pem")
	testkit.Check(t, os.WriteFile(issuer, []byte(s.Must("ca", "show", "member", "--output", "pem")), 0o600))
	key := strings.TrimSpace(s.Must("consul", "keygen", "-cluster"))
	conf := map[string]any{
		"node_name": "web1", "bind_addr": "127.0.0.1", "data_dir": s.Path("web1.data"), "encrypt": key, "retry_join": []string{s.Members[1].Address(clustertest.Gossip)}, "retry_interval": "1s",
		"ports":    map[string]any{"http": host.Port(clustertest.ConsulHTTP), "dns": host.Port(clustertest.DNS), "serf_lan": host.Port(clustertest.Gossip)},
		"tls":      map[string]any{"internal_rpc": map[string]any{"ca_file": issuer, "cert_file": s.Path("web1", "cert.pem"), "key_file": s.Path("web1", "key.pem"), "verify_outgoing": true}},
		"services": []any{map[string]any{"name": "db", "port": 5432}},
	}
	data, err := json.Marshal(conf)
	testkit.Check(t, err)
	file := s.Path("web1.json")
	testkit.Check(t, os.WriteFile(file, data, 0o600))
	host.Spawn("consul", "agent", "-config-file", file)
	fixture.AwaitResponse(t, s.Members[2], "/v1/catalog/service/db", fixture.ResponseWith(`"web1"`))
	put := func(path, body string) (int, string) {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodPut, fmt.Sprintf("http://127.0.0.1:%d%s", host.Port(clustertest.ConsulHTTP), path), strings.NewReader(body))
		testkit.Check(t, err)
		a, err := http.DefaultClient.Do(r)
		testkit.Check(t, err)
		defer a.Body.Close()
		data, _ := io.ReadAll(a.Body)
		return a.StatusCode, string(data)
	}
	if status, body := put("/v1/catalog/register", `{"Node": "m0", "Address": "10.9.8.7"}`); status != 403 {
		t.Errorf("the agent changes another node: got %d %s, want 403", status, body)
	}
	if status, body := put("/v1/kv/x", "z"); status != 403 {
		t.Errorf("the agent writes a key: got %d %s, want 403", status, body)
	}
	if hosts, err := fixture.Resolver(s.Members[1]).LookupHost(t.Context(), "db.service.consul."); err != nil || len(hosts) != 1 {
		t.Errorf("DNS: got %v (%v), want one address", hosts, err)
	}
	// Revoked, the agent is cut off and gets in no more.
	s.Must("cert", "revoke", "agent", "--cert", filepath.Join("web1", "cert.pem"))
	revoked := time.Now()
	testkit.Until(t, "the members refuse the revoked agent", func() bool {
		status, _ := put("/v1/agent/service/register", `{"Name": "late"}`)
		_, body := ask(0, admin, http.MethodGet, "/v1/catalog/service/late", "")
		r, err := http.Get(fmt.Sprintf("http://127.0.0.1:%d/v1/catalog/nodes", host.Port(clustertest.ConsulHTTP)))
		testkit.Check(t, err)
		r.Body.Close()
		return status != 0 && !strings.Contains(body, "late") && r.StatusCode != 200
	})
	fixture.RequireWithin(t, 20*time.Second, revoked, "refusing the revoked agent")
	if raw, err := os.ReadFile(s.Path("web1.data", "KEYRING")); err != nil || bytes.Contains(raw, []byte(key)) {
		t.Errorf("want a KEYRING without the plaintext gossip key (read error: %v)", err)
	}
}
