package e2e

import (
	"strings"
	"testing"
)

// TestCARotationKeepsRevocationsAndConstraints: a replacement takes no revocation out of a file and no limit off an authority, and hides no certificate that can be renewed.
func TestCARotationKeepsRevocationsAndConstraints(t *testing.T) {
	t.Parallel()
	s, url := withPKI(t)
	s.Must("ca", "create", "web", "--mode", "self-signed", "--pki-url", url)
	s.Must("ca", "delta", "web", "--on")
	s.IssueClient("web", "gone")
	s.IssueClient("web", "stays")
	s.Must("cert", "revoke", "web", "--name", "gone")
	s.Admin.Refused([]string{"ca", "crl", "web", "--out", "stays/key.pem"}, "contains a private key")
	for _, file := range []string{"web.crl", "web.pem"} {
		s.Must("ca", "crl", "web", "--out", file)
		s.Admin.Refused([]string{"ca", "crl", "web", "--delta", "--out", file}, "contains a full CRL")
		s.Must("ca", "crl", "web", "--delta", "--out", "delta.crl")
	}
	s.Must("rotate", "ca", "web")
	s.Must("rotate", "ca", "web", "--apply")
	s.Admin.Refused([]string{"ca", "crl", "web", "--out", "web.crl"}, "was not changed", "holdfast ca crl web.0")
	s.Must("ca", "crl", "web.0", "--out", "web.crl")
	s.Must("rotate", "ca", "web", "--finish")
	s.Must("ca", "crl", "web", "--out", "web.crl")

	s.OpenSSL("req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=clients", "-days", "900", "-addext", "extendedKeyUsage=clientAuth", "-keyout", "k", "-out", "c")
	s.Must("ca", "import", "clients", "--cert", "c", "--key", "k")
	s.Admin.Refused([]string{"rotate", "ca", "clients"}, "extended key usages")

	s.Issue("client", "eve")
	s.Must("rotate", "ca")
	if roots := s.Must("ca", "show", "root", "--output", "ca"); strings.Count(roots, "BEGIN") != 2 {
		t.Errorf("want two roots during the rotation, got:\n%s", roots)
	}
	s.Admin.Retry("rotate", "ca", "--apply")
	s.Admin.Retry("rotate", "ca", "--finish")
	for args, want := range map[string]string{"cert list": "CN=eve", "cert list client": "CN=eve", "cert list web": "CN=stays", "cert list --name stays": "web.0"} {
		if out := s.Must(strings.Fields(args)...); !strings.Contains(out, want) {
			t.Errorf("%s lacks %s:\n%s", args, want, out)
		}
	}
}
