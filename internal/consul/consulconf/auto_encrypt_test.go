package consulconf

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/base/fault"
)

func TestAutoEncryptKeys(t *testing.T) {
	t.Parallel()
	const remote = `{"data_dir": "/d", "bind_addr": "10.0.0.1", "encrypt": "X4SYOinf2pTAcAHRhpj7dA==", `
	for keys, want := range map[string]string{
		`"auto_encrypt": {"tls": true}`: "requires ca_file",
		`"ca_file": "a", "auto_encrypt": {"tls": true, "dns_san": ["server.dc1.consul"]}`:                                     "neither server nor *",
		`"ca_file": "a", "auto_encrypt": {"tls": true, "ip_san": ["host"]}`:                                                   "not an IP address",
		`"ca_file": "a", "verify_incoming": true, "auto_encrypt": {"tls": true, "ip_san": ["10.1.1.1"]}`:                      "tls=true allow=false [10.1.1.1]",
		`"ca_file": "a", "ports": {"https": 1}, "auto_encrypt": {"tls": true}`:                                                "https=1",
		`"ca_file": "a", "auto_encrypt": {"tls": true}, "encrypt_verify_incoming": false`:                                     "plaintext=false",
		`"server": true, "ca_file": "a", "cert_file": "c", "key_file": "k", "auto_encrypt": {"allow_tls": true, "tls": true}`: "tls=false allow=true",
	} {
		r, err := parse(t, nil, remote+keys+"}")
		got := fmt.Sprint(err)
		if err == nil {
			a := r.Config.Consul
			got = fmt.Sprintf("tls=%t allow=%t %v https=%d plaintext=%t", a.AutoEncrypt.TLS, a.AutoEncrypt.AllowTLS, a.AutoEncrypt.IP, len(a.HTTPS), a.GossipAcceptsPlaintext)
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s:\ngot %s, want %s", keys, got, want)
		}
	}
	r, err := parse(t, []string{"-insecure-allow-plaintext"}, remote+`"encrypt_verify_outgoing": false}`)
	if err != nil || !r.Config.Consul.GossipSendsPlaintext || r.Config.Consul.GossipAcceptsPlaintext {
		t.Errorf("encrypt_verify_outgoing was not applied: %v", err)
	}
}

func TestPlaintextRefusalNamesTheMigration(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	content := fmt.Sprintf(`{"data_dir": %q, "bind_addr": "10.0.0.1"}`, dir)
	if _, err := parse(t, nil, content); !errors.Is(err, ErrPlaintext) || !strings.Contains(fault.From(err).Hint, "holdfast consul tls migrate") {
		t.Errorf("before a migration: %v", err)
	}
	if err := errors.Join(os.Mkdir(filepath.Join(dir, "pki"), 0o700), os.WriteFile(filepath.Join(dir, "pki", "agent-tls"), nil, 0o600), os.WriteFile(filepath.Join(dir, "KEYRING"), nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	if r, err := parse(t, nil, content); err != nil || !r.Config.Consul.RPCSealed || !r.Config.Consul.GossipSealed {
		t.Errorf("after a migration, the agent must decide: %v", err)
	}
}
