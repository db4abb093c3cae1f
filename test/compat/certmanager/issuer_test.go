//go:build certmanager

// Package certmanager tests docs/certificates/cert-manager.md with cert-manager's API types, ACME
// client and CSRs. The test takes the place of cert-manager's controller and its HTTP solver.
package certmanager

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path"
	"regexp"
	"strings"
	"testing"
	"time"

	cmacme "github.com/cert-manager/cert-manager/pkg/apis/acme/v1"
	cmapi "github.com/cert-manager/cert-manager/pkg/apis/certmanager/v1"
	"github.com/cert-manager/cert-manager/pkg/util/pki"
	"github.com/cert-manager/cert-manager/third_party/forked/acme"
	"github.com/miekg/dns"
	"sigs.k8s.io/yaml"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// solverIP exists only in the test's network namespace. Members refuse to validate loopback addresses.
const solverIP = "10.99.0.1"

func TestDocumentedIssuerObtainsCertificates(t *testing.T) {
	if !clustertest.InNamespaces(t) {
		return
	}
	c, ctx := clustertest.Start(t, clustertest.Server, 1), t.Context()
	issuer, certificate, hmac := followPage(t, c)
	account := &acme.Account{ExternalAccountBinding: &acme.ExternalAccountBinding{KID: issuer.ExternalAccountBinding.KeyID, Key: hmac}}

	c.Must("ca", "acme", "web", "--resolver", solverIP+":53", "--profile", "server,client") // a client reads the profiles only once
	client := newClient(t, issuer)
	_, err := client.Register(ctx, new(acme.Account), acme.AcceptTOS)
	wantProblem(t, err, "externalAccountRequired")
	_, err = client.Register(ctx, account, acme.AcceptTOS)
	testkit.Check(t, err)
	_, err = newClient(t, issuer).Register(ctx, account, acme.AcceptTOS)
	wantProblem(t, err, "unauthorized")

	// The controller repeats the registration, with the used key, when it verifies an issuer again.
	client.KID = ""
	if _, err := client.Register(ctx, account, acme.AcceptTOS); !errors.Is(err, acme.ErrAccountAlreadyExists) {
		t.Fatalf("the second registration returned %v, want the existing account", err)
	}
	_, err = client.GetReg(ctx, "")
	testkit.Check(t, err)
	_, err = client.AuthorizeOrder(ctx, acme.DomainIDs("www.other.example"))
	wantProblem(t, err, "rejectedIdentifier")

	solve(t, client)
	roots := poolOf(t, []byte(read(t, c.Path("ca.pem"))))
	obtain := func(usage x509.ExtKeyUsage, options ...acme.OrderOption) *x509.Certificate {
		t.Helper()
		leaf := order(t, client, certificate, options...)
		_, err := leaf.Verify(x509.VerifyOptions{Roots: roots, DNSName: certificate.Spec.DNSNames[0], KeyUsages: []x509.ExtKeyUsage{usage}})
		testkit.Check(t, err)
		return leaf
	}
	obtain(x509.ExtKeyUsageServerAuth)
	for _, algorithm := range []cmapi.PrivateKeyAlgorithm{cmapi.Ed25519KeyAlgorithm, cmapi.ECDSAKeyAlgorithm} {
		certificate.Spec.PrivateKey = &cmapi.CertificatePrivateKey{Algorithm: algorithm}
		obtain(x509.ExtKeyUsageServerAuth)
	}
	certificate.Spec.CommonName = certificate.Spec.DNSNames[0]
	end := time.Now().Add(48 * time.Hour)
	if leaf := obtain(x509.ExtKeyUsageClientAuth, acme.WithOrderIssuanceProfile("client"), acme.WithOrderNotAfter(end)); leaf.NotAfter.Sub(end).Abs() > time.Hour {
		t.Errorf("the certificate expires at %s, want %s", leaf.NotAfter, end)
	}
}

// followPage runs the page's holdfast commands, and returns its manifests and the HMAC key.
func followPage(t *testing.T, c *clustertest.Cluster) (*cmacme.ACMEIssuer, *cmapi.Certificate, []byte) {
	blocks := regexp.MustCompile("(?s)```(?:sh|yaml)\n(.*?)```").FindAllStringSubmatch(read(t, "../../../docs/certificates/cert-manager.md"), -1)
	if len(blocks) != 3 {
		t.Fatalf("the page has %d marked blocks, want the commands and two manifests", len(blocks))
	}
	cmd := exec.Command("bash", "-ec", `holdfast() { "$0" "$@"; };`+blocks[0][1], clustertest.Binary(t))
	cmd.Dir, cmd.Env = c.Dir, c.Admin.Command().Env
	out, err := testkit.Output(cmd)
	testkit.Check(t, err)
	key := regexp.MustCompile(`key id +(\S+)\nHMAC key (\S+)`).FindStringSubmatch(out)
	if key == nil {
		t.Fatalf("the commands printed no account key:\n%s", out)
	}
	hmac, err := base64.RawURLEncoding.DecodeString(key[2]) // the only encoding that the controller accepts
	testkit.Check(t, err)
	fill := strings.NewReplacer("KEY-ID", key[1], "BUNDLE", read(t, c.Path("bundle")), "holdfast.store.svc:2378", c.Admin.Address(clustertest.Public))
	issuer, certificate := new(cmapi.ClusterIssuer), new(cmapi.Certificate)
	testkit.Check(t, yaml.UnmarshalStrict([]byte(fill.Replace(blocks[1][1])), issuer))
	testkit.Check(t, yaml.UnmarshalStrict([]byte(blocks[2][1]), certificate))
	return issuer.Spec.ACME, certificate, hmac
}

func newClient(t *testing.T, issuer *cmacme.ACMEIssuer) *acme.Client {
	key, err := pki.GenerateRSAPrivateKey(pki.MinRSAKeySize)
	testkit.Check(t, err)
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: poolOf(t, issuer.CABundle)}}
	return &acme.Client{Key: key, DirectoryURL: issuer.Server, HTTPClient: &http.Client{Transport: transport}}
}

// solve resolves every name to solverIP, and answers the client's http-01 challenges there.
func solve(t *testing.T, client *acme.Client) {
	testkit.Check(t, exec.Command("ip", "address", "add", solverIP, "dev", "lo").Run())
	names, err := net.ListenPacket("udp", solverIP+":53")
	testkit.Check(t, err)
	web, err := net.Listen("tcp", solverIP+":80")
	testkit.Check(t, err)
	t.Cleanup(func() { names.Close(); web.Close() })
	go dns.ActivateAndServe(nil, names, dns.HandlerFunc(func(w dns.ResponseWriter, query *dns.Msg) {
		reply := new(dns.Msg).SetReply(query)
		reply.Authoritative = true
		if q := query.Question[0]; q.Qtype == dns.TypeA {
			reply.Answer = []dns.RR{&dns.A{Hdr: dns.RR_Header{Name: q.Name, Rrtype: q.Qtype, Class: q.Qclass}, A: net.ParseIP(solverIP)}}
		}
		w.WriteMsg(reply)
	}))
	go http.Serve(web, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if text, err := client.HTTP01ChallengeResponse(path.Base(r.URL.Path)); err == nil {
			fmt.Fprint(w, text)
		}
	}))
}

// order obtains a certificate, and checks it with the functions that decide whether to reissue it.
func order(t *testing.T, client *acme.Client, certificate *cmapi.Certificate, options ...acme.OrderOption) *x509.Certificate {
	ctx := t.Context()
	key, err := pki.GeneratePrivateKeyForCertificate(certificate)
	testkit.Check(t, err)
	template, err := pki.GenerateCSR(certificate)
	testkit.Check(t, err)
	csr, err := pki.EncodeCSR(template, key)
	testkit.Check(t, err)
	o, err := client.AuthorizeOrder(ctx, acme.DomainIDs(certificate.Spec.DNSNames...), options...)
	testkit.Check(t, err)
	for _, url := range o.AuthzURLs {
		authorization, err := client.GetAuthorization(ctx, url)
		testkit.Check(t, err)
		for _, challenge := range authorization.Challenges {
			if challenge.Type == "http-01" {
				_, err = client.Accept(ctx, challenge)
				testkit.Check(t, err)
			}
		}
		_, err = client.WaitAuthorization(ctx, url)
		testkit.Check(t, err)
	}
	chain, _, err := client.CreateOrderCert(ctx, o.FinalizeURL, csr, true)
	testkit.Check(t, err)
	leaf, err := x509.ParseCertificate(chain[0])
	testkit.Check(t, err)
	sameKey, err := pki.PublicKeyMatchesCertificate(key.Public(), leaf)
	testkit.Check(t, err)
	//lint:ignore SA1019 cert-manager's own controller compares the names with this function.
	if fields := pki.FuzzyX509AltNamesMatchSpec(leaf, certificate.Spec); !sameKey || len(fields) > 0 {
		t.Errorf("the certificate has the requested key: %t, and differs in %q", sameKey, fields)
	}
	return leaf
}

func wantProblem(t *testing.T, err error, kind string) {
	t.Helper()
	if problem, ok := errors.AsType[*acme.Error](err); !ok || !strings.HasSuffix(problem.ProblemType, ":"+kind) {
		t.Fatalf("got %v, want the problem %s", err, kind)
	}
}

func poolOf(t *testing.T, bundle []byte) *x509.CertPool {
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(bundle) {
		t.Fatal("the bundle contains no certificate")
	}
	return pool
}

func read(t *testing.T, name string) string {
	data, err := os.ReadFile(name)
	testkit.Check(t, err)
	return string(data)
}
