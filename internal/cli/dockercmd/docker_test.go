package dockercmd

import (
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/clients/dockerauthz"
)

// TestRulesExample: the rules that the help shows are some, and mean what the help says.
func TestRulesExample(t *testing.T) {
	t.Parallel()
	r, err := dockerauthz.ReadRules([]byte(indentedRules))
	if err != nil {
		t.Fatal(err)
	}
	for who, want := range map[string]bool{"ann": true, "grafana": false, "ci": true, "eve": false} {
		if got := r.Allow(who, "POST", "/v1.41/containers/web/restart"); got != want {
			t.Errorf("%s: %v", who, got)
		}
	}
	if !r.Allow("grafana", "GET", "/info") || r.Allow("eve", "GET", "/info") {
		t.Error("read-only or none mean something else")
	}
}

func TestProxyAddresses(t *testing.T) {
	t.Parallel()
	for to, want := range map[string]string{
		"unix:///run/docker.sock": "unix /run/docker.sock", "127.0.0.1:80": "tcp 127.0.0.1:80", "[::1]:80": "tcp [::1]:80", "localhost:80": "tcp localhost:80",
		"10.0.0.1:80": "", "example.com:80": "", "unix://x": "", "unix:///": "", "/run/docker.sock": "", "": "",
	} {
		network, address, err := (&proxyFlags{to: to}).service()
		if got := strings.TrimSpace(network + " " + address); got != want || (err == nil) != (want != "") {
			t.Errorf("%q: %q, %v", to, got, err)
		}
	}
}

func TestProxyRejectsUnknownTLSVersions(t *testing.T) {
	t.Parallel()
	for _, version := range []string{"", "TLS1.1", "1.2"} {
		if _, err := (&proxyFlags{minVersion: version}).cipherSuites(); err == nil {
			t.Errorf("--tls-min-version %q is accepted, want an error", version)
		}
	}
}
