package e2e

import (
	"crypto/x509"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// withPKI starts a member that serves signed objects, and returns their address.
func withPKI(t *testing.T) (*fixture.TestCluster, string) {
	t.Helper()
	if _, err := exec.LookPath("openssl"); err != nil {
		t.Skip("openssl is not installed")
	}
	s := fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 1, fixture.ListenPKI))
	return s, fixture.PKIURL(s.Admin)
}

// TestDeltaCRLsCarryLaterRevocations: with an earlier full list and the delta list that it names, openssl knows of a later revocation.
func TestDeltaCRLsCarryLaterRevocations(t *testing.T) {
	t.Parallel()
	s, url := withPKI(t)
	s.Must("ca", "create", "web", "--pki-url", url)
	for _, name := range []string{"early", "late", "good"} {
		s.IssueClient("web", name)
	}
	s.Must("cert", "revoke", "web", "--name", "early")
	s.Admin.Refused([]string{"ca", "crl", "web", "--delta"}, "holdfast ca delta")
	s.Must("ca", "delta", "web", "--on")
	s.Must("ca", "crl", "web", "--out", "full.pem")
	s.Must("cert", "revoke", "web", "--name", "late", "--reason", "keyCompromise")
	s.Must("ca", "crl", "web", "--delta", "--out", "written.pem")
	_, address, ok := strings.Cut(s.MustOpenSSL("crl", "-in", "full.pem", "-noout", "-text"), "URI:")
	if !ok {
		t.Fatal("the full CRL names no delta CRL")
	}
	address, _, _ = strings.Cut(address, ".crl")
	testkit.Check(t, os.WriteFile(s.Path("fetched.crl"), fixture.Download(t, http.DefaultClient, address+".crl"), 0o600))
	s.Verdict(": OK", "-CAfile", "good/ca.pem", "-CRLfile", "full.pem", "late/cert.pem")
	for _, delta := range []string{"written.pem", "fetched.crl"} {
		for name, want := range map[string]string{"early": "certificate revoked", "late": "certificate revoked", "good": ": OK"} {
			s.Verdict(want, "-CAfile", "good/ca.pem", "-extended_crl", "-use_deltas", "-CRLfile", "full.pem", "-CRLfile", delta, name+"/cert.pem")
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
	if text := s.MustOpenSSL("crl", "-in", "full.pem", "-noout", "-text"); strings.Contains(text, "Freshest") {
		t.Errorf("want no Freshest CRL extension after --off, got:\n%s", text)
	}
}

// TestCertificateURLsSurviveCARotation: through two replacements, the addresses in a certificate lead to the list and the certificate of its own issuer.
func TestCertificateURLsSurviveCARotation(t *testing.T) {
	t.Parallel()
	s, url := withPKI(t)
	public := s.Members[0].URL(clustertest.Public) + "/v1/crl/db.crl"
	s.Must("ca", "create", "web", "--mode", "self-signed", "--pki-url", url)
	s.Must("ca", "create", "db", "--crl-url", public, "--issuer-url", url+"/ca/db.crt")
	conf, _ := s.Issue("client", "reader")
	c := s.Revoker(conf).HTTP
	fits := func(leaf *x509.Certificate, address string) {
		t.Helper()
		issuer, err := x509.ParseCertificate(fixture.Download(t, c, leaf.IssuingCertificateURL[0]))
		testkit.Check(t, err)
		testkit.Check(t, leaf.CheckSignatureFrom(issuer))
		list, err := x509.ParseRevocationList(fixture.Download(t, c, address))
		testkit.Check(t, err)
		testkit.Check(t, list.CheckSignatureFrom(issuer))
	}
	for round, name := range []string{"web", "web", "db"} {
		before, after := fmt.Sprint("before", round), fmt.Sprint("after", round)
		old := s.IssueClient(name, before).Leaf
		s.IssueClient(name, fmt.Sprint("stays", round)) // so that no step comes by itself
		s.Must("rotate", "ca", name)
		s.Must("rotate", "ca", name, "--apply")
		next := s.IssueClient(name, after).Leaf
		s.Must("cert", "revoke", name, "--name", before)
		s.Must("ca", "crl", name)
		fits(old, old.CRLDistributionPoints[0])
		fits(next, next.CRLDistributionPoints[0])
		if name == "web" {
			s.Verdict("certificate revoked", "-crl_download", "-CAfile", after+"/ca.pem", before+"/cert.pem")
			s.Verdict(": OK", "-crl_download", "-CAfile", after+"/ca.pem", after+"/cert.pem")
		} else {
			fits(next, public+"?present")
		}
		s.Must("rotate", "ca", name, "--finish")
		fits(next, next.CRLDistributionPoints[0])
		fits(next, url+"/crl/"+name+".crl")
	}
}
