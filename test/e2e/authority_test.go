package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// TestOpenSSLAcceptsOutputOfEveryKindOfCA: what openssl says of certificates, indexes and lists of each mode and kind of key, and what is refused.
func TestOpenSSLAcceptsOutputOfEveryKindOfCA(t *testing.T) {
	t.Parallel()
	s := fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 1))
	s.MustOpenSSL("req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", "corp.key", "-out", "corp.pem", "-days", "30", "-subj", "/CN=Corp", "-addext", "keyUsage=critical,keyCertSign,cRLSign")
	testkit.Check(t, os.WriteFile(s.Path("ext.cnf"), []byte("basicConstraints=critical,CA:TRUE,pathlen:0\nkeyUsage=critical,keyCertSign,cRLSign\nsubjectKeyIdentifier=hash\nauthorityKeyIdentifier=keyid\n"), 0o600))
	testkit.Check(t, os.WriteFile(s.Path("openssl.cnf"), []byte("[ca]\ndefault_ca=d\n[d]\ndatabase=index.txt\n"), 0o600))
	s.Must("ca", "create", "self", "--mode", "self-signed", "--subject", "/C=DE/O=Example/CN=Self", "--key", "rsa2048", "--min-hash", "sha384")
	s.Must("ca", "create", "inner", "--key", "p384")
	s.Must("ca", "create", "ext", "--mode", "external", "--csr-out", "ext.csr")
	s.MustOpenSSL("x509", "-req", "-in", "ext.csr", "-CA", "corp.pem", "-CAkey", "corp.key", "-CAcreateserial", "-days", "20", "-extfile", "ext.cnf", "-out", "ext.pem")
	chain, err := os.ReadFile(s.Path("ext.pem"))
	testkit.Check(t, err)
	corp, err := os.ReadFile(s.Path("corp.pem"))
	testkit.Check(t, err)
	testkit.Check(t, os.WriteFile(s.Path("ext-chain.pem"), append(chain, corp...), 0o600))
	s.Must("ca", "accept", "ext", "--cert", "ext-chain.pem")
	for i, name := range []string{"self", "inner", "ext"} {
		kind := []string{"rsa3072", "ed25519", "p521"}[i]
		life := []string{"30d", "48h", "10d"}[i]
		for _, holder := range []string{"good", "bad"} {
			s.Must("cert", "issue", name, "--profile", "peer", "--name", holder, "--host", holder+".example.com,::1", "--key", kind, "--ttl", life, "--out", name+"-"+holder)
		}
		testkit.Check(t, os.WriteFile(s.Path(name+"-chain.pem"), []byte(s.Must("ca", "show", name, "--output", "chain")), 0o600))
		s.Must("cert", "revoke", name, "--cert", s.Path(name+"-bad", "cert.pem"), "--reason", "superseded")
		s.Must("ca", "crl", name, "--out", name+".crl")
		s.Must("ca", "crl", name, "--output", "der", "--out", name+".der")
		if out := s.MustOpenSSL("crl", "-in", name+".crl", "-CAfile", name+"-chain.pem", "-noout"); !strings.Contains(out, "verify OK") {
			t.Errorf("%s: openssl crl: got %s, want verify OK", name, out)
		}
		s.MustOpenSSL("crl", "-inform", "der", "-in", name+".der", "-noout")
		// -x509_strict: what openssl lets pass otherwise, it names then.
		s.MustOpenSSL("verify", "-x509_strict", "-purpose", "sslserver", "-verify_hostname", "good.example.com", "-crl_check", "-CAfile", name+"-chain.pem", "-CRLfile", name+".crl", name+"-good/cert.pem")
		s.MustOpenSSL("verify", "-x509_strict", "-purpose", "sslclient", "-CAfile", name+"-chain.pem", name+"-good/cert.pem")
		if out, err := s.OpenSSL("verify", "-crl_check", "-CAfile", name+"-chain.pem", "-CRLfile", name+".crl", name+"-bad/cert.pem"); err == nil || !strings.Contains(out, "certificate revoked") {
			t.Errorf("%s: verifying a revoked certificate: got %v %s, want a refusal", name, err, out)
		}
		s.MustOpenSSL("verify", "-partial_chain", "-CAfile", name+"-good/ca.pem", name+"-good/cert.pem")
		testkit.Check(t, os.WriteFile(s.Path("index.txt"), []byte(s.Must("cert", "list", name, "--output", "openssl-index")), 0o600))
		for holder, want := range map[string]string{"good": "Valid (V)", "bad": "Revoked (R)"} {
			serial := strings.TrimPrefix(strings.TrimSpace(s.MustOpenSSL("x509", "-in", name+"-"+holder+"/cert.pem", "-noout", "-serial")), "serial=")
			if out, err := s.OpenSSL("ca", "-config", "openssl.cnf", "-status", serial); err != nil && !strings.Contains(out, want) || !strings.Contains(out, want) {
				t.Errorf("%s %s: openssl ca -status: got %v %s, want %s", name, holder, err, out, want)
			}
		}
	}
	// Authorities of one root do not vouch for each other's.
	s.Must("ca", "create", "second")
	s.Must("cert", "issue", "second", "--profile", "client", "--name", "x", "--out", "second-x")
	if out, err := s.OpenSSL("verify", "-partial_chain", "-CAfile", "inner-good/ca.pem", "-untrusted", "second-x/cert.pem", "second-x/cert.pem"); err == nil {
		t.Errorf("ca.pem of one CA accepts another CA's certificate, want a refusal: %s", out)
	}
	refusals(s)
}

// refusals are those of the command line; those of the policy are in the package tests.
func refusals(s *fixture.TestCluster) {
	s.T.Helper()
	s.MustOpenSSL("req", "-new", "-newkey", "rsa:2048", "-nodes", "-keyout", "k.pem", "-subj", "/CN=x", "-out", "x.csr")
	s.Admin.Refused([]string{"ca", "create", "BAD"}, "a-z")
	s.Admin.Refused([]string{"ca", "create", "self"}, "exists", "holdfast ca show self")
	s.Admin.Refused([]string{"ca", "create", "m", "--mode", "root"}, "internal, self-signed or external")
	s.Admin.Refused([]string{"ca", "create", "m", "--csr-out", "f"}, "--csr-out")
	s.Admin.Refused([]string{"ca", "create", "m", "--field", "commonName"}, "FIELD=match")
	s.Admin.Refused([]string{"ca", "create", "m", "--min-hash", "sha1"}, "SHA-1")
	s.Admin.Refused([]string{"ca", "create", "m", "--ttl", "soon"}, "--ttl")
	s.Admin.Refused([]string{"cert", "issue", "self", "--profile", "server"}, "--name or --subject")
	s.Admin.Refused([]string{"cert", "issue", "self", "--profile", "nothing", "--name", "x", "--out", "n"}, "no profile")
	s.Admin.Refused([]string{"cert", "issue", "self", "--name", "x", "--out", "n"}, "select a profile for the certificate with --profile", "docker-engine")
	if _, err := os.Stat(s.Path("n")); err == nil {
		s.T.Error("a refused issue leaves files behind")
	}
	s.Admin.Refused([]string{"ca", "sign", "self", "--profile", "server"}, "--csr")
	s.Admin.Refused([]string{"ca", "sign", "nobody", "--profile", "server", "--csr", "x.csr"}, "no CA with that name", "holdfast ca list")
	s.Admin.Refused([]string{"ca", "sign", "self", "--profile", "server", "--csr", "k.pem", "--host", "x"}, "a PRIVATE KEY where signing requests are expected")
	s.Admin.Refused([]string{"cert", "revoke", "self"}, "specify exactly one of SERIAL")
	s.Admin.Refused([]string{"cert", "revoke", "self", "12", "--name", "x"}, "one of")
	s.Admin.Refused([]string{"cert", "revoke", "self", "12ab"}, "has not issued this certificate", "holdfast cert list self")
	s.Admin.Refused([]string{"cert", "revoke", "self", "--name", "good", "--reason", "whim"}, "whim", "keyCompromise")
	s.Admin.Refused([]string{"cert", "list", "self", "--output", "xml"}, "openssl-index")
	s.Admin.Refused([]string{"ca", "show", "self", "--output", "csr"}, "has no CSR")
	s.Admin.Refused([]string{"ca", "accept", "self", "--cert", "ext-chain.pem"}, "not an external CA")
	var list struct {
		Authorities []struct{ Name, Mode string }
	}
	testkit.Check(s.T, json.Unmarshal([]byte(s.Must("ca", "list", "--output", "json")), &list))
	if got := fmt.Sprint(list.Authorities); !strings.Contains(got, "{self self-signed}") || !strings.Contains(got, "{member role}") {
		s.T.Errorf("ca list: got %s, want the CAs self and member with their modes", got)
	}
}
