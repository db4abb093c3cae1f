package e2e

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/spiffe/go-spiffe/v2/bundle/spiffebundle"
	"github.com/spiffe/go-spiffe/v2/bundle/x509bundle"
	"github.com/spiffe/go-spiffe/v2/federation"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// TestCustomProfilesSurviveRenewal: openssl takes certificates of profiles from a policy file for what they are, also after a renewal.
func TestCustomProfilesSurviveRenewal(t *testing.T) {
	t.Parallel()
	s, words := fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 1)), strings.Fields
	testkit.Check(t, os.WriteFile(s.Path("policy.yaml"), []byte(`own-profiles:
  stamps: {key-usages: [digitalSignature, nonRepudiation], extended-usages: [timeStamping]}
  vpn: {extended-usages: [clientAuth, 1.3.6.1.5.5.7.3.17], life: 7d, max-life: 30d}
`), 0o600))
	s.Must(words("ca create corp --policy policy.yaml")...)
	s.Must(words("cert issue corp --profile stamps --name clock --out stamps")...)
	s.MustOpenSSL(words("verify -x509_strict -purpose timestampsign -CAfile stamps/ca.pem stamps/cert.pem")...)
	s.Admin.Refused(words("cert issue corp --profile vpn --name ann --ttl 31d --out vpn"), "30d at most")
	s.Must(words("cert issue corp --profile vpn --name ann --ttl 7d --out vpn")...)
	s.Must(words("cert renew vpn")...)
	if out := s.MustOpenSSL(words("x509 -in vpn/cert.pem -noout -ext extendedKeyUsage")...); !strings.Contains(out, "Client Authentication, ipsec Internet Key Exchange") {
		t.Errorf("got the extended key usages %s, want client authentication and IKE", out)
	}
	printed := s.Must(words("ca policy corp")...)
	testkit.Check(t, os.WriteFile(s.Path("policy.yaml"), []byte(strings.Replace(printed, "max-life: 30d", "max-life: 8d", 1)), 0o600))
	s.Must(words("ca policy corp --set policy.yaml")...)
	s.Admin.Refused(words("cert issue corp --profile vpn --name bob --ttl 9d --out bob"), "8d at most")
}

// TestSPIFFEClientsAcceptSVIDsAcrossRotation: go-spiffe takes SVIDs and bundles, and makes mutual TLS with them, also while the authority is replaced.
func TestSPIFFEClientsAcceptSVIDsAcrossRotation(t *testing.T) {
	t.Parallel()
	s, domain := fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 1)), spiffeid.RequireTrustDomainFromString("example.org")
	do := func(line string) string { t.Helper(); return s.Must(strings.Fields(line)...) }
	load := func(dir string) *x509svid.SVID {
		svid, err := x509svid.Load(s.Path(dir, "cert.pem"), s.Path(dir, "key.pem"))
		testkit.Check(t, err)
		return svid
	}
	member, _ := s.Issue("client", "reader")
	fetch := func(name string) (*spiffebundle.Bundle, error) {
		return federation.FetchBundle(t.Context(), domain, fmt.Sprintf("https://127.0.0.1:%d/v1/spiffe/%s", s.Members[0].Port(clustertest.Public), name), federation.WithWebPKIRoots(member.RootCAs))
	}
	const policy = " --profiles spiffe --san uri:spiffe://example.org/** --field commonName=optional --cert-ttl 1h"
	do("ca create mesh --permit uri:example.org" + policy)
	do("ca create other --key rsa2048" + policy)
	testkit.Check(t, os.WriteFile(s.Path("token"), []byte(do("ca grant mesh --to shop --host spiffe://example.org/shop/**")), 0o600))
	s.Admin.Refused(strings.Fields("cert issue mesh --token-file token --profile spiffe --host spiffe://example.org/db --out db"), "grant does not allow")
	do("cert issue mesh --token-file token --profile spiffe --host spiffe://example.org/shop/web --out web")
	do("cert issue mesh --profile spiffe --host spiffe://example.org/db --key rsa2048 --out db")
	do("cert issue other --profile spiffe --host spiffe://example.org/shop/web --out stranger")
	s.MustOpenSSL(strings.Fields("verify -x509_strict -CAfile web/ca.pem web/cert.pem")...)

	file, err := x509bundle.Load(domain, s.Path("db", "ca.pem"))
	testkit.Check(t, err)
	first, err := fetch("mesh")
	testkit.Check(t, err)
	for _, bundle := range []x509bundle.Source{file, first} {
		for client, good := range map[string]bool{"web": true, "db": false, "stranger": false} {
			if err := spiffeCall(t, load(client), load("db"), bundle); (err == nil) != good {
				t.Errorf("a call by %s: got %v, want success: %t", client, err, good)
			}
		}
	}
	printed, err := spiffebundle.Parse(domain, []byte(do("ca show other --output spiffe")))
	testkit.Check(t, err)
	_, _, err = x509svid.Verify(load("stranger").Certificates, printed)
	testkit.Check(t, err)
	if _, err := fetch("services"); err == nil {
		t.Error("the services root is served as a bundle, want an error")
	}

	do("rotate ca mesh")
	both, err := fetch("mesh")
	testkit.Check(t, err)
	was, _ := first.SequenceNumber()
	if is, _ := both.SequenceNumber(); is <= was {
		t.Errorf("got the sequence number %d, want more than %d", is, was)
	}
	do("rotate ca mesh --apply")
	renewed := time.Now()
	do("cert renew web")
	testkit.Check(t, spiffeCall(t, load("web"), load("db"), both))
	if spiffeCall(t, load("web"), load("db"), first) == nil {
		t.Error("the renewed SVID is of the former key")
	}
	if life := load("web").Certificates[0].NotAfter.Sub(renewed); life < 59*time.Minute {
		t.Errorf("an SVID of an hour is renewed for %v", life)
	}
}

// spiffeCall connects a client that wants the database to a server that lets in only the shop.
func spiffeCall(t *testing.T, client, server *x509svid.SVID, bundle x509bundle.Source) error {
	only := func(id string) tlsconfig.Authorizer { return tlsconfig.AuthorizeID(spiffeid.RequireFromString(id)) }
	l, err := net.Listen("tcp", "127.0.0.1:0")
	testkit.Check(t, err)
	defer l.Close()
	near, err := net.Dial("tcp", l.Addr().String())
	testkit.Check(t, err)
	far, err := l.Accept()
	testkit.Check(t, err)
	served := make(chan error, 1)
	go func() {
		defer far.Close()
		_, err := io.WriteString(tls.Server(far, tlsconfig.MTLSServerConfig(server, bundle, only("spiffe://example.org/shop/web"))), "ok")
		served <- err
	}()
	_, err = io.ReadFull(tls.Client(near, tlsconfig.MTLSClientConfig(client, bundle, only("spiffe://example.org/db"))), make([]byte, 2))
	return errors.Join(err, near.Close(), <-served)
}
