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

	"holdfast.dev/holdfast/internal/testutil/clustertest"
)

// withPKI starts a member that serves signed objects, and returns their address.
func withPKI(t *testing.T) (*testCluster, string) {
	t.Helper()
	if _, err := exec.LookPath("openssl"); err != nil {
		t.Skip("openssl is not installed")
	}
	s := withClients(t, clustertest.Start(t, clustertest.Server, 1, listenPKI))
	return s, pkiURL(s.Admin)
}

func pkiURL(h *clustertest.Host) string { return "http://" + h.Address("pki") }

func listenPKI(h *clustertest.Host) { h.Flags = append(h.Flags, "--listen-pki", pkiURL(h)) }

// issueClient writes a client's certificate of a named authority into the directory name.
func (s *testCluster) issueClient(authority, name string) tls.Certificate {
	s.t.Helper()
	s.Must("ca", "issue", authority, "--profile", "client", "--name", name, "--out", name)
	pair, err := tls.LoadX509KeyPair(s.Path(name, "cert.pem"), s.Path(name, "key.pem"))
	check(s.t, err)
	return pair
}

// verdict has openssl verify a certificate with revocation lists.
func (s *testCluster) verdict(want string, args ...string) {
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

// TestDeltaCRLsCarryLaterRevocations: with an earlier full list and the delta list that it names, openssl knows of a later revocation.
func TestDeltaCRLsCarryLaterRevocations(t *testing.T) {
	t.Parallel()
	s, url := withPKI(t)
	s.Must("ca", "init", "web", "--pki-url", url)
	for _, name := range []string{"early", "late", "good"} {
		s.issueClient("web", name)
	}
	s.Must("ca", "revoke", "web", "--name", "early")
	s.Admin.Refused([]string{"ca", "crl", "web", "--delta"}, "holdfast ca delta")
	s.Must("ca", "delta", "web", "--on")
	s.Must("ca", "crl", "web", "--out", "full.pem")
	s.Must("ca", "revoke", "web", "--name", "late", "--reason", "keyCompromise")
	s.Must("ca", "crl", "web", "--delta", "--out", "written.pem")
	_, address, ok := strings.Cut(s.mustOpenssl("crl", "-in", "full.pem", "-noout", "-text"), "URI:")
	if !ok {
		t.Fatal("the full CRL names no delta CRL")
	}
	address, _, _ = strings.Cut(address, ".crl")
	check(t, os.WriteFile(s.Path("fetched.crl"), download(t, http.DefaultClient, address+".crl"), 0o600))
	s.verdict(": OK", "-CAfile", "good/ca.pem", "-CRLfile", "full.pem", "late/cert.pem")
	for _, delta := range []string{"written.pem", "fetched.crl"} {
		for name, want := range map[string]string{"early": "certificate revoked", "late": "certificate revoked", "good": ": OK"} {
			s.verdict(want, "-CAfile", "good/ca.pem", "-extended_crl", "-use_deltas", "-CRLfile", "full.pem", "-CRLfile", delta, name+"/cert.pem")
		}
	}
	s.Must("rotate", "ca", "web")
	s.Must("rotate", "ca", "web", "--apply")
	if n := strings.Count(s.Must("ca", "crl", "web", "--delta"), "BEGIN X509 CRL"); n != 2 {
		t.Errorf("got %d delta CRLs, want one for each of two keys", n)
	}
	s.Must("ca", "delta", "web", "--off")
	s.Admin.Refused([]string{"ca", "crl", "web", "--delta"}, "no delta CRL")
	s.Must("ca", "crl", "web", "--out", "full.pem")
	if text := s.mustOpenssl("crl", "-in", "full.pem", "-noout", "-text"); strings.Contains(text, "Freshest") {
		t.Errorf("want no Freshest CRL extension after --off, got:\n%s", text)
	}
}

// TestCertificateURLsSurviveCARotation: through two replacements, the addresses in a certificate lead to the list and the certificate of its own issuer.
func TestCertificateURLsSurviveCARotation(t *testing.T) {
	t.Parallel()
	s, url := withPKI(t)
	public := s.Members[0].URL(clustertest.Public) + "/v1/crl/db.crl"
	s.Must("ca", "init", "web", "--mode", "self-signed", "--pki-url", url)
	s.Must("ca", "init", "db", "--crl-url", public, "--issuer-url", url+"/ca/db.crt")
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
		s.Must("rotate", "ca", name)
		s.Must("rotate", "ca", name, "--apply")
		next := s.issueClient(name, after).Leaf
		s.Must("ca", "revoke", name, "--name", before)
		s.Must("ca", "crl", name)
		fits(old, old.CRLDistributionPoints[0])
		fits(next, next.CRLDistributionPoints[0])
		if name == "web" {
			s.verdict("certificate revoked", "-crl_download", "-CAfile", after+"/ca.pem", before+"/cert.pem")
			s.verdict(": OK", "-crl_download", "-CAfile", after+"/ca.pem", after+"/cert.pem")
		} else {
			fits(next, public+"?present")
		}
		s.Must("rotate", "ca", name, "--finish")
		fits(next, next.CRLDistributionPoints[0])
		fits(next, url+"/crl/"+name+".crl")
	}
}
