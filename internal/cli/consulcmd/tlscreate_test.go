//go:build unix

package consulcmd

import (
	"crypto/x509"
	"fmt"
	"os"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/certs"
)

// TestTLSCreate is not parallel, because the commands write to the current directory.
func TestTLSCreate(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := os.WriteFile("dc1-cli-consul-0-key.pem", []byte("kept"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		line, want string
		fails      bool
	}{
		{"cert create -client", "Error reading CA: ", true},
		{"ca create -domain=../x", "not valid in a DNS name", true},
		{"ca create -days=0", "-days must be", true},
		{"ca create -additional-name-constraint=a", "requires -name-constraint", true},
		{"ca create -days=30 -common-name=Own -name-constraint -additional-name-constraint=example.com", "==> Saved consul-agent-ca.pem\n==> Saved consul-agent-ca-key.pem\n", false},
		{"ca create", "consul-agent-ca.pem already exists.", true},
		{"cert create -server -client", "Please provide either", true},
		{"cert create -client -node=a", "-node requires -server", true},
		{"cert create -server -additional-ipaddress=a", "not an IP address", true},
		{"cert create -server -additional-dnsname=example.org", "outside the name constraints", true},
		{"cert create -server -dc=dc2 -node=* -additional-dnsname=ui.example.com -additional-dnsname= -additional-ipaddress=10.0.0.1", "==> Saved dc2-server-consul-0-key.pem\n", false},
		{"cert create -client", "expires together with the CA", false},
		{"cert create -cli -days=1", "==> Saved dc1-cli-consul-1.pem\n", false},
		{"cert create -cli -ca=dc1-cli-consul-1.pem -key=dc1-cli-consul-1-key.pem", "is not a CA certificate", true},
		{"cert create -cli -key=dc1-cli-consul-1-key.pem", "Error reading CA: ", true},
	} {
		var out strings.Builder
		err := consulTLS(strings.Fields(c.line), streams{nil, &out, &out})
		if err != nil {
			cmdutil.PrintError(&out, err)
		}
		if (err != nil) != c.fails || !strings.Contains(out.String(), c.want) {
			t.Errorf("%s: want %q:\n%s", c.line, c.want, &out)
		}
	}
	kept, _ := os.ReadFile("dc1-cli-consul-0-key.pem")
	if files, _ := os.ReadDir("."); len(files) != 9 || string(kept) != "kept" {
		t.Errorf("the files are %v, and the existing key is %q", files, kept)
	}
	load := func(base string) *x509.Certificate {
		data, _ := os.ReadFile(base + ".pem")
		chain, err := certs.ParseCertificates(data)
		if err != nil {
			t.Fatal(err)
		}
		if info, err := os.Stat(base + "-key.pem"); err != nil || info.Mode() != 0o600 {
			t.Errorf("the key of %s: %v, %v", base, info, err)
		}
		return chain[0]
	}
	roots := x509.NewCertPool()
	roots.AddCert(load("consul-agent-ca"))
	for base, want := range map[string]string{
		"dc2-server-consul-0": "Own server.dc2.consul [ui.example.com *.server.dc2.consul server.dc2.consul localhost] [10.0.0.1 127.0.0.1] 2",
		"dc1-client-consul-0": "Own client.dc1.consul [client.dc1.consul localhost] [127.0.0.1] 2",
		"dc1-cli-consul-1":    "Own cli.dc1.consul [cli.dc1.consul localhost] [] 1",
	} {
		c := load(base)
		_, err := c.Verify(x509.VerifyOptions{Roots: roots, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}})
		if got := fmt.Sprintln(c.Issuer.CommonName, c.Subject.CommonName, c.DNSNames, c.IPAddresses, len(c.ExtKeyUsage)); err != nil || got != want+"\n" {
			t.Errorf("%s: %s%v", base, got, err)
		}
	}
}
