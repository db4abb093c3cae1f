package e2e

import (
	"strings"
	"testing"
)

// TestRotationGuards: a replacement takes no revocation out of a file and no limit off an authority, and hides no certificate that can be renewed.
func TestRotationGuards(t *testing.T) {
	t.Parallel()
	s, url := withPKI(t)
	s.must("ca", "init", "web", "--mode", "self-signed", "--pki-url", url)
	s.must("ca", "delta", "web", "--on")
	s.issueClient("web", "gone")
	s.issueClient("web", "stays")
	s.must("ca", "revoke", "web", "--name", "gone")
	for _, file := range []string{"web.crl", "web.pem"} {
		s.must("ca", "crl", "web", "--out", file)
		s.refused([]string{"ca", "crl", "web", "--delta", "--out", file}, "contains a full CRL")
		s.must("ca", "crl", "web", "--delta", "--out", "delta.crl")
	}
	s.must("rotate", "ca", "web")
	s.must("rotate", "ca", "web", "--apply")
	s.refused([]string{"ca", "crl", "web", "--out", "web.crl"}, "was not changed", "holdfast ca crl web.0")
	s.must("ca", "crl", "web.0", "--out", "web.crl")
	s.must("rotate", "ca", "web", "--finish")
	s.must("ca", "crl", "web", "--out", "web.crl")

	s.openssl("req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=clients", "-days", "900", "-addext", "extendedKeyUsage=clientAuth", "-keyout", "k", "-out", "c")
	s.must("ca", "import", "clients", "--cert", "c", "--key", "k")
	s.refused([]string{"rotate", "ca", "clients"}, "extended key usages")

	s.issue("client", "eve")
	s.must("rotate", "ca")
	if roots := s.must("ca", "show", "root", "--output", "ca"); strings.Count(roots, "BEGIN") != 2 {
		t.Errorf("while the root is replaced:\n%s", roots)
	}
	until(t, "the new root signs", func() error { _, err := s.run("rotate", "ca", "--apply"); return err })
	until(t, "the former root goes", func() error { _, err := s.run("rotate", "ca", "--finish"); return err })
	for args, want := range map[string]string{"ca certs": "CN=eve", "ca certs client": "CN=eve", "ca certs web": "CN=stays", "ca certs --name stays": "web.0"} {
		if out := s.must(strings.Fields(args)...); !strings.Contains(out, want) {
			t.Errorf("%s lacks %s:\n%s", args, want, out)
		}
	}
}
