package cmdutil

import (
	"crypto/x509"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/base/fault"
)

// useAdminContext gives the test a current client context, and clears the connection variables.
func useAdminContext(t *testing.T) {
	t.Helper()
	dir := t.TempDir()
	t.Setenv("XDG_CONFIG_HOME", dir)
	for _, name := range []string{EndpointsVariable, CAVariable, CertVariable, KeyVariable, "CONSUL_HTTP_TOKEN_FILE"} {
		t.Setenv(name, "")
	}
	if err := os.Mkdir(filepath.Join(dir, "holdfast"), 0o700); err != nil {
		t.Fatal(err)
	}
	const text = "current: own\ncontexts:\n- {name: own, endpoints: ['https://127.0.0.1:1'], ca-file: /own/ca.pem, cert-file: /own/cert.pem, key-file: /own/key.pem}\n"
	if err := os.WriteFile(filepath.Join(dir, "holdfast", "client.yaml"), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestConsulTokenBesideContext(t *testing.T) {
	useAdminContext(t)
	for _, c := range []struct {
		to   Target
		want bool
	}{
		{Target{}, false},
		{Target{CAFile: "/copy/ca.pem"}, false},
		{Target{Endpoints: "127.0.0.1:1"}, false},
		{Target{Endpoints: "https://localhost:1"}, false},
		{Target{Endpoints: "http://127.0.0.1:2,https://127.0.0.1:1"}, false},
		{Target{Endpoints: "127.0.0.1:2"}, true},
		{Target{Endpoints: "https://127.0.0.1:2", CAFile: "/consul/ca.pem"}, true},
	} {
		resolved, err := c.to.Resolve()
		if got := c.to.outsideContext(resolved); err != nil || got != c.want {
			t.Errorf("%+v: %t, %v", c.to, got, err)
		}
	}
	t.Setenv("CONSUL_HTTP_TOKEN", "secret")
	agent := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("X-Consul-Token") != "secret" {
			t.Error("the agent did not receive the token")
		}
		io.WriteString(w, "{}")
	}))
	defer agent.Close()
	if _, err := api.ShowUpgrade.Call(t.Context(), &Target{Endpoints: agent.URL}, api.None{}); err != nil {
		t.Error(err)
	}
}

func TestConnectionVariables(t *testing.T) {
	useAdminContext(t)
	t.Setenv(EndpointsVariable, "https://127.0.0.1:2")
	t.Setenv(CAVariable, "/web/ca.pem")
	t.Setenv(CertVariable, "/web/cert.pem")
	t.Setenv(KeyVariable, "/web/key.pem")
	for want, to := range map[string]Target{
		"https://127.0.0.1:2 /web/ca.pem /web/cert.pem /web/key.pem": {},
		"https://127.0.0.1:1 /own/ca.pem /own/cert.pem /own/key.pem": {Context: "own"},
		"https://127.0.0.1:3 /web/ca.pem cert key":                   {Endpoints: "https://127.0.0.1:3", CertFile: "cert", KeyFile: "key"},
	} {
		c, err := to.Resolve()
		if got := strings.Join(append(c.Endpoints, c.CAFile, c.CertFile, c.KeyFile), " "); err != nil || got != want {
			t.Errorf("%+v: %s, %v; want %s", to, got, err, want)
		}
	}
}

func TestRenewalHint(t *testing.T) {
	t.Parallel()
	dir, cmd := t.TempDir(), new(cobra.Command)
	var to Target
	to.AddFlags(cmd)
	to.CAFile = filepath.Join(dir, "ca.pem")
	failure := fault.Advise(x509.UnknownAuthorityError{}, fault.New(fault.Denied, "untrusted").WithHint("check the address"))
	if hint := HintOf(reviseHint(cmd, failure)); hint != "check the address" {
		t.Errorf("without renew.yaml: %s", hint)
	}
	if err := os.WriteFile(filepath.Join(dir, "renew.yaml"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if hint := HintOf(reviseHint(cmd, failure)); hint != RenewalHint(dir)+". Otherwise, check the address" {
		t.Errorf("with renew.yaml: %s", hint)
	}
}
