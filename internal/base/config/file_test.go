package config

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/userfile"
)

func fromFile(t *testing.T, text string) *Config {
	t.Helper()
	name, c := filepath.Join(t.TempDir(), "server.yaml"), Server()
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := c.ReadFile(name); err != nil {
		t.Fatal(err)
	}
	return c
}

func TestUnitsInTheFile(t *testing.T) {
	t.Parallel()
	c := fromFile(t, "limits: {quota-bytes: 8GiB, max-request-bytes: 1.5MiB}\nauth: {token-ttl: 5m}\ntls: {stale-trust: 1d}\ncompaction: {retention: 7d}\n")
	keep, _, err := c.Compaction.Keep()
	if c.Limits.QuotaBytes != 8<<30 || c.Limits.MaxRequestBytes != 3<<19 || c.Auth.TokenTTL != 300 || time.Duration(c.TLS.StaleTrust) != 24*time.Hour || keep != 7*24*time.Hour {
		t.Errorf("%+v, %v", c, err)
	}
}

func TestValidateNamesThePlace(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"name: a\nraft:\n  max-learners: 2\n  heartbeat: 1s\n": "server.yaml: line 4: raft.heartbeat: --election-timeout",
		"name: &n 010.0.0.1\nadvertise: {host: *n}\n":          "server.yaml: line 2: advertise.host: the address 010.0.0.1 has leading zeros",
		"listen:\n  client: http://127.0.0.1:1\n":              "server.yaml: line 2: listen.client: http://127.0.0.1:1 is plaintext",
		"seal: {kek: /etc/key}":                                "line 1: seal.kek: invalid key encryption key (KEK) location: expected file:PATH",
		"compaction: {retention: 9000000}":                     "line 1: compaction.retention: auto-compaction-retention of 9000000 hours is too large",
		"data-dir: ~":                                          "line 1: data-dir: ~ means no value",
		"advertise: {host: db1.example.com}\nlisten: {peer: 'https://10.0.0.1:2380'}": "--advertise-host db1.example.com is not the advertised peer address",
		"advertise: {host: 10.0.0.1}\nlisten: {peer: 'https://10.0.0.1:2380'}":        "[] <nil>",
	} {
		if got := fmt.Sprintln(fromFile(t, text).Validate()); !strings.Contains(got, want) {
			t.Errorf("%q: %s; want %q", text, got, want)
		}
	}
	c := fromFile(t, "raft: {heartbeat: 50ms}")
	c.Raft.Heartbeat = userfile.Duration(time.Second) // as a flag would
	if _, err := c.Validate(); err == nil || strings.Contains(err.Error(), "server.yaml") {
		t.Errorf("a value that is not from the file: %v", err)
	}
}

func TestExpandPaths(t *testing.T) {
	t.Setenv("HOME", "/home/u")
	c := fromFile(t, `{data-dir: ~/d, seal: {kek: "passphrase-file:~/p"}, log: {outputs: [stderr, ~/l]},
auth: {token: "jwt,priv-key=~/k,ttl=1d"}, audit: {to: ["https://h/~x#token-file=~/t&insecure-allow-plaintext"]}}`)
	warnings, err := c.ExpandPaths()
	got := fmt.Sprintln(c.DataDir, c.Seal.KEK, c.Log.Outputs, c.Auth.Token, c.Audit.To, warnings, err)
	if want := "/home/u/d passphrase-file:/home/u/p [stderr /home/u/l] jwt,priv-key=/home/u/k,ttl=1d [https://h/~x#token-file=/home/u/t&insecure-allow-plaintext] [] <nil>\n"; got != want {
		t.Errorf("got  %swant %s", got, want)
	}
}

func TestNullAmongURLs(t *testing.T) {
	t.Parallel()
	name := filepath.Join(t.TempDir(), "server.yaml")
	if err := os.WriteFile(name, []byte("listen: {client: [~, https://127.0.0.1:1]}"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := Server().ReadFile(name); err == nil || !strings.Contains(err.Error(), "line 1: listen.client[0]: ~ and null mean no value") {
		t.Errorf("got %v, want a refusal of the item", err)
	}
}
