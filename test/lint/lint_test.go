// Package lint holds what the authority signs against zlint's checks of the RFCs.
//
// Job: every kind of certificate, revocation list and OCSP answer, made the way the product makes it. Not its job: the rules of browsers
// (CA/Browser Forum), which are for public authorities.
package lint

import (
	"bytes"
	"crypto"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	zx509 "github.com/zmap/zcrypto/x509"
	"github.com/zmap/zlint/v3"
	"github.com/zmap/zlint/v3/lint"
	"golang.org/x/crypto/ocsp"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/pki/pkiapi"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/testutil/fuzztest/onemember"
)

type plainSecrets struct{}

func (plainSecrets) Seal(_, _ string, secret []byte) ([]byte, error) { return secret, nil }
func (plainSecrets) Open(_, _ string, sealed []byte) ([]byte, error) { return sealed, nil }

// cluster is the authority of a cluster of one member, and the checks.
type cluster struct {
	t     *testing.T
	own   *authority.Authority
	admin policy.Principal
	rules lint.Registry
	src   certs.Source
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err, " ", fault.From(err).Hint)
	}
}

func (c *cluster) now() time.Time { return c.src.Now }

func newCluster(t *testing.T) *cluster {
	t.Helper()
	c := &cluster{t: t, admin: policy.NewHolder("admin", policy.Certificate{Issuer: "aa", Serial: "01"}, policy.RoleAdmin, true)}
	c.src = certs.Source{Now: time.Now(), Rand: rand.Reader} // the library for OCSP has no other clock
	var err error
	c.rules, err = lint.GlobalRegistry().Filter(lint.FilterOptions{IncludeSources: lint.SourceList{
		lint.RFC3279, lint.RFC5280, lint.RFC5480, lint.RFC5891, lint.RFC6960, lint.RFC6962, lint.RFC8813,
	}})
	check(t, err)
	nowhere := func() []string { return nil }
	var rootKey []byte
	c.own = authority.New(authority.Options{
		Core: onemember.Start(t), Secrets: plainSecrets{}, System: policy.NewSystem("authority"), Cluster: onemember.Cluster, Member: onemember.Member,
		Now: c.now, Rand: rand.Reader, Log: slog.New(slog.DiscardHandler), Secret: func() []byte { return make([]byte, 32) }, Endpoints: nowhere, AllEndpoints: nowhere,
		RootKey: func() ([]byte, bool, error) { return rootKey, true, nil }, KeepRootKey: func(pem []byte) error { rootKey = pem; return nil },
	})
	first, err := authority.NewBootstrap(c.src, onemember.Cluster)
	check(t, err)
	rootKey, err = certs.EncodeKey(first.RootKey)
	check(t, err)
	check(t, errors.Join(c.own.ClusterIssuers.Establish(t.Context(), first), c.own.ClusterIssuers.Load(t.Context()), c.own.CRLs.CreateRootCRL(t.Context(), first.RootKey)))
	return c
}

// judge fails the test for everything that zlint finds.
func (c *cluster) judge(what string, r *zlint.ResultSet) {
	c.t.Helper()
	looked := 0
	for name, result := range r.Results {
		switch result.Status {
		case lint.Pass:
			looked++
		case lint.NA, lint.NE, lint.Reserved:
		default:
			if strings.HasSuffix(what, "for peer of a member") && name == "e_ext_san_uri_host_not_fqdn_or_ip" {
				continue // holdfast://CLUSTER/member/ID names a member to other members, of every release
			}
			c.t.Errorf("%s: %s: %v %s (%s)", what, name, result.Status, result.Details, c.about(name))
		}
	}
	if looked == 0 {
		c.t.Errorf("%s: nothing was checked", what)
	}
}

func (c *cluster) about(name string) string {
	if l := c.rules.CertificateLints().ByName(name); l != nil {
		return l.Description
	}
	if l := c.rules.RevocationListLints().ByName(name); l != nil {
		return l.Description
	}
	return ""
}

func (c *cluster) certificate(what string, cert *x509.Certificate) {
	c.t.Helper()
	z, err := zx509.ParseCertificate(cert.Raw)
	check(c.t, err)
	c.judge(what, zlint.LintCertificateEx(z, c.rules))
}

func (c *cluster) list(name string) {
	c.t.Helper()
	l, err := c.own.CRLs.GetFresh(c.t.Context(), name)
	if err != nil {
		c.t.Fatalf("%s: %v", name, err)
	}
	z, err := zx509.ParseRevocationList(l.Whole)
	check(c.t, err)
	c.judge("the list of "+name, zlint.LintRevocationListEx(z, c.rules))
}

// key makes a key of a kind among ca.KeyKinds.
func (c *cluster) key(kind string) crypto.Signer {
	c.t.Helper()
	key, err := certs.GenerateKeyOf(c.src, kind)
	check(c.t, err)
	return key
}

// TestOwnAuthority: the cluster's root, its issuers, their certificates and lists, before and after a replacement.
func TestOwnAuthority(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	everything := func(when string) {
		trusted := c.own.ClusterIssuers.Trusted()
		for _, g := range []*authority.Generation{&trusted.Signs, trusted.Other} {
			if g == nil {
				continue
			}
			c.certificate(when+": the root", g.Root)
			for role, issuer := range g.Issuers {
				c.certificate(fmt.Sprintf("%s: the issuer of role %v", when, role), issuer)
			}
		}
		for _, link := range trusted.Links {
			c.certificate(when+": a link", link)
		}
		for p, name := range map[certs.Profile]string{
			certs.ServerProfile: "server", certs.PeerProfile: "peer of a member", certs.AdminProfile: "admin", certs.ClientProfile: "client", certs.AgentProfile: "agent", certs.KMSProfile: "kms",
		} {
			q := certs.Request{Profile: p, CommonName: "one", Key: c.key("p256").Public()}
			if p == certs.ServerProfile || p == certs.PeerProfile {
				q.Hosts = []string{"localhost", "127.0.0.1", "::1", "one.example"}
			}
			if p == certs.PeerProfile {
				q.Cluster, q.Member = onemember.Cluster, onemember.Member
			}
			chain, err := c.own.MemberCertificates.Issue(t.Context(), c.admin, q)
			check(t, err)
			c.certificate(when+": a certificate for "+name, chain[0])
		}
		for _, name := range authority.Roles() {
			c.list(name)
		}
		if when == "first" {
			c.list("root")
		}
	}
	everything("first")
	_, err := c.own.ClusterRotation.Stage(t.Context(), c.admin, false)
	check(t, err)
	everything("staged")
	_, err = c.own.ClusterRotation.Apply(t.Context(), c.admin)
	check(t, err)
	everything("applied")
}

// TestNamedAuthorities: authorities of each mode and kind of key, what they issue by each profile, their lists and OCSP answers.
func TestNamedAuthorities(t *testing.T) {
	t.Parallel()
	for _, mode := range []pkitypes.Mode{pkitypes.ModeSelfSigned, pkitypes.ModeInternal, pkitypes.ModeExternal} {
		for _, kind := range certs.KeyKinds() {
			if testing.Short() && (kind == "rsa3072" || kind == "rsa4096") { // such keys take seconds
				continue
			}
			t.Run(string(mode)+"/"+kind, func(t *testing.T) {
				t.Parallel()
				newCluster(t).named(mode, kind)
			})
		}
	}
}

// rsaLeafKey is the key of all RSA certificates that are no authority's: an RSA key takes long.
var rsaLeafKey = sync.OnceValues(func() (crypto.Signer, error) { return certs.GenerateKeyOf(certs.Source{Rand: rand.Reader}, "rsa2048") })

func (c *cluster) named(mode pkitypes.Mode, kind string) {
	t, ctx := c.t, c.t.Context()
	p := certs.DefaultPolicy()
	p.Profiles, p.Wildcards, p.SANs = certs.FormNames(), true, append(p.SANs, "email:*@example.com", "uri:spiffe://example.com/**")
	p.Profiles, p.OwnProfiles = append(p.Profiles, "stamps", "vpn"), map[string]certs.OwnProfile{
		"stamps": {KeyUsages: []string{"digitalSignature", "nonRepudiation"}, ExtendedUsages: []string{"timeStamping"}},
		"vpn":    {ExtendedUsages: []string{"clientAuth", "1.3.6.1.5.5.7.3.17"}},
	}
	n, err := c.own.Lifecycle.Create(ctx, c.admin, authority.CreateRequest{
		Name: "web", Mode: mode, KeyKind: kind, Policy: &p, Subject: certs.DN{{Name: "countryName", Value: "CH"}, {Name: "organizationName", Value: "Müller & Co"}, {Name: "commonName", Value: "web"}},
		CRLURLs: []string{"http://pki.example/crl/web.crl"}, IssuerURLs: []string{"http://pki.example/ca/web.crt"}, OCSPURLs: []string{"http://pki.example/ocsp"},
	})
	check(t, err)
	if mode == pkitypes.ModeExternal {
		n = c.certified(n)
	}
	for _, cert := range n.Chain {
		c.certificate("the chain: "+cert.Subject.String(), cert)
	}
	anchors, err := c.own.Directory.Anchors(ctx, n)
	check(t, err)
	for _, cert := range anchors {
		c.certificate("the anchor", cert)
	}
	api := pkiapi.New(pkiapi.Options{Authority: c.own, Now: c.now, Log: slog.New(slog.DiscardHandler)})
	c.list("web") // an empty one
	_, err = c.own.CRLs.SetDelta(ctx, c.admin, "web", pkitypes.DeltaSettings{On: true})
	check(t, err)
	c.list("web" + pkitypes.DeltaSuffix)
	for _, name := range p.Profiles {
		form, _ := p.Form(name)
		for _, of := range []string{"p256", "rsa2048"} {
			what, q := "a certificate for "+form.Name+" with "+of, x509.CertificateRequest{Subject: pkix.Name{Organization: []string{"Müller & Co"}, CommonName: of + ".example"}} // a revoked node of a swarm gets no second one
			if form.Hosts || form.Name == "spiffe" {
				q.DNSNames, q.IPAddresses = []string{"a.example", "*.b.example"}, []net.IP{{10, 0, 0, 1}, net.IPv6loopback}
				q.URIs = []*url.URL{{Scheme: "spiffe", Host: "example.com", Path: "/a"}}
			}
			if form.Name == "mail" {
				q.EmailAddresses = []string{"ann@example.com"}
			}
			key, err := rsaLeafKey()
			check(t, err)
			if of != "rsa2048" {
				key = c.key(of)
			}
			csr, err := x509.CreateCertificateRequest(rand.Reader, &q, key)
			check(t, err)
			out, err := c.own.Signing.Sign(ctx, c.admin, authority.SignRequest{Authority: "web", Profile: form.Name, CSR: csr})
			check(t, err)
			leaf := out.Chain[0]
			c.certificate(what, leaf)
			c.answer(api, leaf, n.Certificate())
			reasons := slices.Sorted(func(yield func(string) bool) {
				for _, word := range certs.Reasons() {
					if !yield(word) {
						return
					}
				}
			})
			if of == "rsa2048" { // a compromised key is not certified again
				reasons = slices.DeleteFunc(reasons, func(word string) bool { return word == "keyCompromise" })
			}
			reason := reasons[int(leaf.SerialNumber.Int64()&0xff)%len(reasons)]
			_, err = c.own.Revoker.Revoke(ctx, c.admin, authority.RevokeRequest{Authority: "web", Certificate: leaf, Reason: reason})
			check(t, err)
			c.answer(api, leaf, n.Certificate())
		}
	}
	c.list("web")
	c.list("web" + pkitypes.DeltaSuffix)
	_, err = c.own.CRLs.SetDelta(ctx, c.admin, "web", pkitypes.DeltaSettings{})
	check(t, err)
	c.list("web")
	if mode == pkitypes.ModeInternal {
		c.list("services")
	}
}

// certified has an external authority certified by a CA that is not of this cluster.
func (c *cluster) certified(n *authority.CA) *authority.CA {
	t := c.t
	request, err := x509.ParseCertificateRequest(n.Request)
	check(t, err)
	key := c.key("p384")
	root, err := certs.NewServicesRoot(c.src, key, 7, 1000*24*3600e9)
	check(t, err)
	subject, err := certs.SubjectOf(&x509.Certificate{RawSubject: request.RawSubject})
	check(t, err)
	own, err := certs.NewInternal(c.src, certs.Authority{Certificate: root, Signer: key}, request.PublicKey, subject, 900*24*3600e9, certs.Constraints{})
	check(t, err)
	n, err = c.own.Lifecycle.Accept(t.Context(), c.admin, "web", []*x509.Certificate{own, root})
	check(t, err)
	return n
}

// answer checks what OCSP says about a certificate.
func (c *cluster) answer(api http.Handler, leaf, issuer *x509.Certificate) {
	c.t.Helper()
	request, err := ocsp.CreateRequest(leaf, issuer, nil)
	check(c.t, err)
	w := httptest.NewRecorder()
	api.ServeHTTP(w, httptest.NewRequestWithContext(c.t.Context(), http.MethodPost, "/ocsp", bytes.NewReader(request)))
	r, err := ocsp.ParseResponse(w.Body.Bytes(), issuer)
	check(c.t, err)
	c.judge("the OCSP answer about "+leaf.Subject.String(), zlint.LintOcspResponseEx(r, c.rules))
}
