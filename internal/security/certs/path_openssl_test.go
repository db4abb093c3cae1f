package certs

import (
	"bytes"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestOpenSSLTakesWhatIsTaken: each leaf that CheckPath takes below a constrained root, OpenSSL takes too.
func TestOpenSSLTakesWhatIsTaken(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	if _, err := exec.LookPath("openssl"); err != nil {
		t.Skip("no openssl")
	}
	ten := &net.IPNet{IP: net.IPv4(10, 0, 0, 0).To4(), Mask: net.CIDRMask(8, 32)}
	dir, k := t.TempDir(), key(t)
	for name, change := range map[string]func(*x509.Certificate){
		"hosts":     func(c *x509.Certificate) { c.PermittedDNSDomains = []string{"corp.example"} },
		"below":     func(c *x509.Certificate) { c.PermittedDNSDomains = []string{".corp.example"} },
		"not one":   func(c *x509.Certificate) { c.ExcludedDNSDomains = []string{"a.corp.example"} },
		"addresses": func(c *x509.Certificate) { c.PermittedIPRanges = []*net.IPNet{ten} },
		"mail":      func(c *x509.Certificate) { c.PermittedEmailAddresses = []string{"corp.example"} },
		"one":       func(c *x509.Certificate) { c.PermittedEmailAddresses = []string{"ann@corp.example"} },
		"URIs":      func(c *x509.Certificate) { c.PermittedURIDomains = []string{"corp.example"} },
		"subjects": func(c *x509.Certificate) {
			c.ExtraExtensions = []pkix.Extension{directoryConstraints(t, "/O=Corp", "/O=corp/OU=x  y")}
		},
	} {
		by := constrained(t, change)
		chain := append([]*x509.Certificate{by.Certificate}, by.Above...)
		anchors := filepath.Join(dir, name)
		if err := os.WriteFile(anchors, EncodeCertificates(chain...), 0o600); err != nil {
			t.Fatal(err)
		}
		taken, what := []string{}, map[string]string{}
		refused := 0
		for _, subject := range []string{"/CN=ann", "/CN=www.other.org", "/CN=a.corp.example", "/CN=*.corp.example", "/O=CORP/CN=a", "/O=Corp/OU=X Y/CN=a", "/CN=a/emailAddress=ann@corp.example", "/CN=a/emailAddress=bob@x.corp.example"} {
			for _, alt := range []string{"", "a.corp.example", "corp.example", "www.other.org", "10.1.1.1", "192.168.0.1", "ann@corp.example", "ann@x.corp.example", "spiffe://corp.example/a", "spiffe://x.corp.example/a"} {
				leaf := leafOf(t, by, k.Public(), subject, alt)
				if CheckPath(now(), leaf, chain) != nil {
					refused++
					continue
				}
				file := filepath.Join(dir, fmt.Sprintf("%s %d", name, len(taken)))
				if err := os.WriteFile(file, EncodeCertificates(leaf), 0o600); err != nil {
					t.Fatal(err)
				}
				taken, what[file] = append(taken, file), subject+" "+alt
			}
		}
		if refused == 0 || len(taken) == 0 {
			t.Errorf("%s: %d taken, %d refused", name, len(taken), refused)
		}
		out, err := exec.Command("openssl", append([]string{"verify", "-attime", fmt.Sprint(now().Unix()), "-CAfile", anchors}, taken...)...).Output()
		for _, file := range taken {
			if !strings.Contains(string(out), file+": OK\n") {
				t.Errorf("%s: OpenSSL refuses %s (%v)", name, what[file], err)
			}
		}
	}
}

// TestNamedAsItsIssuer: "ca create web" and "cert issue web --name web" give both one name, and OpenSSL takes the certificate all the same.
func TestNamedAsItsIssuer(t *testing.T) {
	t.Parallel()
	by, p, k, dir := named(t, "/CN=web"), DefaultPolicy(), key(t), t.TempDir()
	order := Order{Form: form(t, "server"), Request: ask(t, k, x509.CertificateRequest{}), Subject: DN{{"commonName", "web"}}, Hosts: []string{"web"}}
	out, err := p.Certify(source(), by, order)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(out.Leaf.AuthorityKeyId, by.Certificate.SubjectKeyId) {
		t.Errorf("its issuer's key identifier is %X, not %X", out.Leaf.AuthorityKeyId, by.Certificate.SubjectKeyId)
	}
	if _, err := exec.LookPath("openssl"); err == nil {
		anchor, leaf := filepath.Join(dir, "ca"), filepath.Join(dir, "leaf")
		if err := errors.Join(os.WriteFile(anchor, EncodeCertificates(by.Certificate), 0o600), os.WriteFile(leaf, EncodeCertificates(out.Leaf), 0o600)); err != nil {
			t.Fatal(err)
		}
		if said, err := exec.Command("openssl", "verify", "-attime", fmt.Sprint(now().Unix()), "-CAfile", anchor, leaf).CombinedOutput(); err != nil {
			t.Errorf("OpenSSL: %s", said)
		}
	}
	bare := *by.Certificate // as another CA may have made it: nothing tells the two apart
	bare.SubjectKeyId = nil
	by.Certificate = &bare
	order.Subject = DN{{"commonName", "WEB"}}
	_, err = p.Certify(source(), by, order)
	refusal(t, "the name of an issuer without key identifier", err, ErrPolicy, "a different subject")
}

// leafOf signs a client's certificate without asking a policy.
func leafOf(t *testing.T, by Authority, k any, subject, alt string) *x509.Certificate {
	t.Helper()
	dn, err := ParseDN(subject)
	if err != nil {
		t.Fatal(err)
	}
	tmpl := &x509.Certificate{NotAfter: now().Add(day), KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}
	if tmpl.RawSubject, err = dn.encode(); err != nil {
		t.Fatal(err)
	}
	switch ip := net.ParseIP(alt); {
	case alt == "":
	case ip != nil:
		tmpl.IPAddresses = []net.IP{ip}
	case strings.Contains(alt, "://"):
		u, err := url.Parse(alt)
		if err != nil {
			t.Fatal(err)
		}
		tmpl.URIs = []*url.URL{u}
	case strings.Contains(alt, "@"):
		tmpl.EmailAddresses = []string{alt}
	default:
		tmpl.DNSNames = []string{alt}
	}
	leaf, err := sign(source(), tmpl, by.Certificate, k, by.Signer)
	if err != nil {
		t.Fatal(err)
	}
	return leaf
}
