package consulconf

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestIdentity(t *testing.T) {
	t.Parallel()
	dir, template := t.TempDir(), &x509.Certificate{Subject: pkix.Name{CommonName: "web1"}}
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, "cert.pem"), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	with := func(args ...string) (*Result, error) {
		o := options()
		o.ReadFile = os.ReadFile
		return Parse(append([]string{"-identity", dir, "-data-dir", dir, "-bind", "192.0.2.1"}, args...), o)
	}
	for flag, want := range map[string]string{
		"-server": "for client agents", "-dev": "for client agents", "-node=web2": `for the node "web1"`, "-datacenter=dc2": "is dc1",
		"-identity=" + t.TempDir(): "identity directory", "-client=0.0.0.0": "unencrypted",
	} {
		if _, err := with(flag); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", flag, err, want)
		}
	}
	r, err := with("-insecure-allow-plaintext", "-retry-join=192.0.2.2", "-encrypt=AAAAAAAAAAAAAAAAAAAAAA==", `-hcl=tls { internal_rpc { ca_file = "members.pem" } }`)
	if err != nil {
		t.Fatal(err)
	}
	if c := r.Config.Consul; r.Config.Name != "web1" || !c.GossipSealed || c.GossipKey != "" || len(c.Retry) > 0 || c.RPCFiles.Given() {
		t.Errorf("-identity does not replace the manual settings: %+v", c)
	}
	if !strings.Contains(strings.Join(r.Warnings, "\n"), "no effect with -identity") {
		t.Errorf("warnings: %q", r.Warnings)
	}
}
