package e2e

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"testing"
)

// withPKI starts a member that serves signed objects, and returns their address.
func withPKI(t *testing.T) (*secured, string) {
	t.Helper()
	if _, err := exec.LookPath("openssl"); err != nil {
		t.Skip("openssl is not installed")
	}
	url := fmt.Sprintf("http://127.0.0.1:%d", freePorts(t, 1)[0])
	return newSecured(t, 1, func(int) []string { return []string{"--listen-pki", url} }), url
}

// issueClient writes a client's certificate of a named authority into the directory name.
func (s *secured) issueClient(authority, name string) tls.Certificate {
	s.t.Helper()
	s.must("ca", "issue", authority, "--profile", "client", "--name", name, "--out", name)
	pair, err := tls.LoadX509KeyPair(s.path(name, "cert.pem"), s.path(name, "key.pem"))
	check(s.t, err)
	return pair
}

// verdict has openssl verify a certificate with revocation lists.
func (s *secured) verdict(want string, args ...string) {
	s.t.Helper()
	if out, _ := s.openssl(append([]string{"verify", "-crl_check"}, args...)...); !strings.Contains(out, want) {
		s.t.Errorf("openssl verify %v does not say %q:\n%s", args, want, out)
	}
}

func download(t *testing.T, c *http.Client, url string) []byte {
	t.Helper()
	resp, err := c.Get(url)
	check(t, err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		t.Fatalf("%s: %s, %v: %.200q", url, resp.Status, err, body)
	}
	return body
}

// TestDeltaLists: with an earlier full list and the delta list that it names, openssl knows of a later revocation.
func TestDeltaLists(t *testing.T) {
	t.Parallel()
	s, url := withPKI(t)
	s.must("ca", "init", "web", "--pki-url", url)
	for _, name := range []string{"early", "late", "good"} {
		s.issueClient("web", name)
	}
	s.must("ca", "revoke", "web", "--name", "early")
	s.refused([]string{"ca", "crl", "web", "--delta"}, "holdfast ca delta")
	s.must("ca", "delta", "web", "--on")
	s.must("ca", "crl", "web", "--out", "full.pem")
	s.must("ca", "revoke", "web", "--name", "late", "--reason", "keyCompromise")
	s.must("ca", "crl", "web", "--delta", "--out", "written.pem")
	_, address, ok := strings.Cut(s.mustOpenssl("crl", "-in", "full.pem", "-noout", "-text"), "URI:")
	if !ok {
		t.Fatal("the full list names no delta list")
	}
	address, _, _ = strings.Cut(address, ".crl")
	check(t, os.WriteFile(s.path("fetched.crl"), download(t, http.DefaultClient, address+".crl"), 0o600))
	s.verdict(": OK", "-CAfile", "good/ca.pem", "-CRLfile", "full.pem", "late/cert.pem")
	for _, delta := range []string{"written.pem", "fetched.crl"} {
		for name, want := range map[string]string{"early": "certificate revoked", "late": "certificate revoked", "good": ": OK"} {
			s.verdict(want, "-CAfile", "good/ca.pem", "-extended_crl", "-use_deltas", "-CRLfile", "full.pem", "-CRLfile", delta, name+"/cert.pem")
		}
	}
	s.must("rotate", "ca", "web")
	s.must("rotate", "ca", "web", "--apply")
	if n := strings.Count(s.must("ca", "crl", "web", "--delta"), "BEGIN X509 CRL"); n != 2 {
		t.Errorf("%d delta lists of two keys", n)
	}
	s.must("ca", "delta", "web", "--off")
	s.refused([]string{"ca", "crl", "web", "--delta"}, "no delta CRL")
	s.must("ca", "crl", "web", "--out", "full.pem")
	if text := s.mustOpenssl("crl", "-in", "full.pem", "-noout", "-text"); strings.Contains(text, "Freshest") {
		t.Errorf("after --off:\n%s", text)
	}
}

// TestAddressesOfFormerKey: through two replacements, the addresses in a certificate lead to the list and the certificate of its own issuer.
func TestAddressesOfFormerKey(t *testing.T) {
	t.Parallel()
	s, url := withPKI(t)
	public := fmt.Sprintf("https://127.0.0.1:%d/v1/crl/db.crl", s.public[0])
	s.must("ca", "init", "web", "--mode", "self-signed", "--pki-url", url)
	s.must("ca", "init", "db", "--crl-url", public, "--issuer-url", url+"/ca/db.crt")
	conf, _ := s.issue("client", "reader")
	c := s.admin(conf).http
	fits := func(leaf *x509.Certificate, address string) {
		t.Helper()
		issuer, err := x509.ParseCertificate(download(t, c, leaf.IssuingCertificateURL[0]))
		check(t, err)
		check(t, leaf.CheckSignatureFrom(issuer))
		list, err := x509.ParseRevocationList(download(t, c, address))
		check(t, err)
		check(t, list.CheckSignatureFrom(issuer))
	}
	for round, name := range []string{"web", "web", "db"} {
		before, after := fmt.Sprint("before", round), fmt.Sprint("after", round)
		old := s.issueClient(name, before).Leaf
		s.issueClient(name, fmt.Sprint("stays", round)) // so that no step comes by itself
		s.must("rotate", "ca", name)
		s.must("rotate", "ca", name, "--apply")
		next := s.issueClient(name, after).Leaf
		s.must("ca", "revoke", name, "--name", before)
		s.must("ca", "crl", name)
		fits(old, old.CRLDistributionPoints[0])
		fits(next, next.CRLDistributionPoints[0])
		if name == "web" {
			s.verdict("certificate revoked", "-crl_download", "-CAfile", after+"/ca.pem", before+"/cert.pem")
			s.verdict(": OK", "-crl_download", "-CAfile", after+"/ca.pem", after+"/cert.pem")
		} else {
			fits(next, public+"?present")
		}
		s.must("rotate", "ca", name, "--finish")
		fits(next, next.CRLDistributionPoints[0])
		fits(next, url+"/crl/"+name+".crl")
	}
}
