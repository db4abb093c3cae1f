package certs

import (
	"bytes"
	"cmp"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha1"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"errors"
	"io"
	"math/big"
	"net"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func named(t *testing.T, subject string) Authority {
	t.Helper()
	k := key(t)
	dn, err := ParseDN(subject)
	if err != nil {
		t.Fatal(err)
	}
	c, err := NewSelfSigned(source(), k, dn, 1000*day, Constraints{})
	if err != nil {
		t.Fatal(err)
	}
	return Authority{Certificate: c, Signer: k}
}

// ask makes a parsed request for k.
func ask(t *testing.T, k crypto.Signer, tmpl x509.CertificateRequest) *x509.CertificateRequest {
	t.Helper()
	der, err := x509.CreateCertificateRequest(rand.Reader, &tmpl, k)
	if err != nil {
		t.Fatal(err)
	}
	csr, err := ParseRequest(der)
	if err != nil {
		t.Fatal(err)
	}
	return csr
}

func form(t *testing.T, name string) Form {
	t.Helper()
	f, ok := FormOf(name)
	if !ok {
		t.Fatalf("no profile %s", name)
	}
	return f
}

func extension(t *testing.T, last int, v any) pkix.Extension {
	t.Helper()
	der, err := asn1.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	return pkix.Extension{Id: extensionID(last), Value: der}
}

func rsaKey(t *testing.T, bits int) *rsa.PrivateKey {
	t.Helper()
	k, err := rsa.GenerateKey(rand.Reader, bits)
	if err != nil {
		t.Fatal(err)
	}
	return k
}

// refusal wants err to be the fault with a hint that holds text.
func refusal(t *testing.T, what string, err error, want *fault.Error, text string) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("%s: %v, not %v", what, err, want)
		return
	}
	if f := fault.From(err); !strings.Contains(f.Hint, text) {
		t.Errorf("%s: the hint %q does not say %q", what, f.Hint, text)
	}
}

// TestCertifyRefuses: everything that a policy or a profile does not give, each with the reason.
func TestCertifyRefuses(t *testing.T) {
	t.Parallel()
	by := named(t, "/C=DE/O=Example/CN=Example CA")
	k := key(t)
	_, ed, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	good := x509.CertificateRequest{Subject: pkix.Name{CommonName: "db"}, DNSNames: []string{"db.example.com"}}
	with := func(change func(*x509.CertificateRequest)) x509.CertificateRequest {
		r := good
		change(&r)
		return r
	}
	basic := extension(t, 19, struct{ IsCA bool }{true})
	for name, c := range map[string]struct {
		policy func(*Policy)
		csr    *x509.CertificateRequest
		order  Order
		fault  *fault.Error
		hint   string
	}{
		"CA:TRUE":                 {nil, ask(t, k, with(func(r *x509.CertificateRequest) { r.ExtraExtensions = []pkix.Extension{basic} })), Order{}, ErrPolicy, "CA:TRUE"},
		"a name outside":          {func(p *Policy) { p.SANs = []string{"dns:*.example.org"} }, ask(t, k, good), Order{}, ErrPolicy, "db.example.com"},
		"an address outside":      {func(p *Policy) { p.SANs = []string{"dns:**", "ip:10.0.0.0/8"} }, ask(t, k, with(func(r *x509.CertificateRequest) { r.IPAddresses = []net.IP{net.IPv4(192, 168, 0, 1)} })), Order{}, ErrPolicy, "192.168.0.1"},
		"a wildcard":              {nil, ask(t, k, with(func(r *x509.CertificateRequest) { r.DNSNames = []string{"*.example.com"} })), Order{}, ErrPolicy, "wildcards"},
		"a mail address":          {nil, ask(t, k, with(func(r *x509.CertificateRequest) { r.EmailAddresses = []string{"a@example.com"} })), Order{}, ErrPolicy, "a@example.com"},
		"a URI":                   {nil, ask(t, k, with(func(r *x509.CertificateRequest) { r.URIs = []*url.URL{{Scheme: "spiffe", Host: "x", Path: "/y"}} })), Order{}, ErrPolicy, "spiffe://x/y"},
		"a member's name":         {func(p *Policy) { p.SANs = append(p.SANs, "uri:spiffe://x/**") }, ask(t, k, with(func(r *x509.CertificateRequest) { r.URIs = []*url.URL{MemberURI(1, 2)} })), Order{}, ErrPolicy, "holdfast://"},
		"a server without host":   {nil, ask(t, k, x509.CertificateRequest{Subject: pkix.Name{CommonName: "db"}}), Order{}, ErrPolicy, "--host"},
		"no supplied field":       {func(p *Policy) { p.Subject["stateOrProvinceName"] = RuleSupplied }, ask(t, k, good), Order{}, ErrPolicy, "stateOrProvinceName must be supplied"},
		"no common name":          {nil, ask(t, k, with(func(r *x509.CertificateRequest) { r.Subject = pkix.Name{} })), Order{}, ErrPolicy, "commonName must be supplied"},
		"a mismatch":              {func(p *Policy) { p.Subject["organizationName"] = RuleMatch }, ask(t, k, with(func(r *x509.CertificateRequest) { r.Subject.Organization = []string{"Other"} })), Order{}, ErrPolicy, "organizationName must match"},
		"a match that is missing": {func(p *Policy) { p.Subject["countryName"] = RuleMatch }, ask(t, k, good), Order{}, ErrPolicy, "the request has none: specify a complete subject (--subject"},
		"one more than matches":   {func(p *Policy) { p.Subject["organizationName"] = RuleMatch }, ask(t, k, with(func(r *x509.CertificateRequest) { r.Subject.Organization = []string{"Example", "Other"} })), Order{}, ErrPolicy, "organizationName"},
		"a profile not allowed":   {func(p *Policy) { p.Profiles = []string{"client"} }, ask(t, k, good), Order{}, ErrPolicy, "no profile"},
		"too long a life":         {nil, ask(t, k, good), Order{Life: 900 * day}, ErrPolicy, "825d"},
		"a life beyond the CA's":  {func(p *Policy) { p.MaxLife = Duration(5000 * day) }, ask(t, k, good), Order{Life: 2000 * day}, ErrPolicy, "the CA's certificate expires"},
		"a negative life":         {nil, ask(t, k, good), Order{Life: -time.Hour}, ErrPolicy, "not a valid certificate lifetime"},
		"a kind of key":           {func(p *Policy) { p.Keys = []string{"p384", "rsa"} }, ask(t, k, good), Order{}, ErrPolicy, "p256"},
		"ed25519":                 {func(p *Policy) { p.Keys = []string{"p384"} }, ask(t, ed, good), Order{}, ErrPolicy, "ed25519"},
		"RSA below the policy":    {func(p *Policy) { p.MinRSABits = 3072 }, ask(t, rsaKey(t, 2048), good), Order{}, ErrPolicy, "3072"},
		"a hash below the policy": {func(p *Policy) { p.MinHash = "sha384" }, ask(t, k, good), Order{}, ErrPolicy, "sha384"},
		"a bad host":              {nil, ask(t, k, good), Order{Hosts: []string{"a b"}}, ErrBadName, "a b"},
		"two common names": {nil, ask(t, k, with(func(r *x509.CertificateRequest) { // readers of certificates take the first or the last
			r.Subject.ExtraNames = []pkix.AttributeTypeAndValue{{Type: asn1.ObjectIdentifier{2, 5, 4, 3}, Value: "root"}, {Type: asn1.ObjectIdentifier{2, 5, 4, 3}, Value: "alice"}}
		})), Order{}, ErrPolicy, "2 common names"},
		"an address as a name": {nil, ask(t, k, with(func(r *x509.CertificateRequest) { r.DNSNames = []string{"10.0.0.1"} })), Order{}, ErrBadName, "10.0.0.1"},
		"a long country":       {nil, ask(t, k, with(func(r *x509.CertificateRequest) { r.Subject.Country = []string{"Germany"} })), Order{}, ErrBadName, "countryName"},
		"control characters":   {nil, ask(t, k, with(func(r *x509.CertificateRequest) { r.Subject.CommonName = "a\x00b" })), Order{}, ErrBadName, "commonName"},
		"a long common name":   {nil, ask(t, k, with(func(r *x509.CertificateRequest) { r.Subject.CommonName = strings.Repeat("x", 65) })), Order{}, ErrBadName, "65"},
	} {
		p := DefaultPolicy()
		if c.policy != nil {
			c.policy(&p)
		}
		if err := p.Check(); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		c.order.Request = c.csr
		if c.order.Form.Name == "" {
			c.order.Form = form(t, "server")
		}
		out, err := p.Certify(source(), by, c.order)
		if err == nil {
			t.Errorf("%s: certified %v", name, out.Leaf.Subject)
			continue
		}
		refusal(t, name, err, c.fault, c.hint)
	}
	if _, err := new(Policy).Certify(source(), by, Order{Form: form(t, "server"), Request: ask(t, k, good)}); !errors.Is(err, ErrPolicy) {
		t.Errorf("the zero policy: %v", err)
	}
}

// TestRequestRefuses: what no policy can accept, with the way out.
func TestRequestRefuses(t *testing.T) {
	t.Parallel()
	good := func(k crypto.Signer) []byte {
		der, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{Subject: pkix.Name{CommonName: "x"}}, k)
		if err != nil {
			t.Fatal(err)
		}
		return der
	}
	broken := good(key(t))
	broken[len(broken)-1] ^= 1
	p224, err := ecdsa.GenerateKey(elliptic.P224(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		der   []byte
		fault *fault.Error
		hint  string
	}{
		"SHA-1":              {sha1Request(t, rsaKey(t, 2048)), ErrWeakHash, "-sha256"},
		"a broken signature": {broken, ErrForged, "signature verification failed"},
		"P-224":              {good(p224), ErrWeakKey, "P-256"},
		"rubbish":            {[]byte("rubbish"), ErrRequest, "neither"},
	} {
		_, err := ParseRequest(c.der)
		if err == nil {
			t.Errorf("%s: accepted", name)
			continue
		}
		refusal(t, name, err, c.fault, c.hint)
		if !errors.Is(err, ErrRequest) {
			t.Errorf("%s: %v is no fault of the request", name, err)
		}
	}
	refusal(t, "a key that crypto/x509 cannot read", CheckKey(nil), ErrWeakKey, "neither RSA")
}

// sha1Request is a request as crypto/x509 no longer makes them.
func sha1Request(t *testing.T, k *rsa.PrivateKey) []byte {
	t.Helper()
	der, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{Subject: pkix.Name{CommonName: "x"}}, k)
	if err != nil {
		t.Fatal(err)
	}
	var csr struct {
		TBS       asn1.RawValue
		Algorithm pkix.AlgorithmIdentifier
		Signature asn1.BitString
	}
	if _, err := asn1.Unmarshal(der, &csr); err != nil {
		t.Fatal(err)
	}
	sum := sha1.Sum(csr.TBS.FullBytes)
	sig, err := rsa.SignPKCS1v15(rand.Reader, k, crypto.SHA1, sum[:])
	if err != nil {
		t.Fatal(err)
	}
	csr.Algorithm.Algorithm = asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 1, 5}
	csr.Signature = asn1.BitString{Bytes: sig, BitLength: 8 * len(sig)}
	out, err := asn1.Marshal(csr)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// TestCertify: what comes out has the profile's extensions, the policy's subject and the request's key.
func TestCertify(t *testing.T) {
	t.Parallel()
	by := named(t, "/C=DE/ST=Bayern/O=Example/CN=Example CA")
	p := DefaultPolicy()
	p.Subject = map[string]Rule{"countryName": RuleMatch, "organizationName": RuleOptional, "commonName": RuleSupplied}
	k := rsaKey(t, 2048)
	csr := ask(t, k, x509.CertificateRequest{
		Subject:  pkix.Name{Country: []string{"DE"}, Locality: []string{"Munich"}, Organization: []string{"Ops"}, CommonName: "db"},
		DNSNames: []string{"db.example.com", "db"}, IPAddresses: []net.IP{net.IPv4(10, 0, 0, 1)},
		ExtraExtensions: []pkix.Extension{extension(t, 37, []asn1.ObjectIdentifier{{1, 3, 6, 1, 5, 5, 7, 3, 1}}), extension(t, 15, asn1.BitString{Bytes: []byte{0xa0}, BitLength: 3})},
	})
	out, err := p.Certify(source(), by, Order{Form: form(t, "etcd-server"), Request: csr, Life: 10 * day, CRLURLs: []string{"http://crl.example.com/x.crl"}})
	if err != nil {
		t.Fatal(err)
	}
	c := out.Leaf
	if got := out.Subject.String(); got != "/C=DE/O=Ops/CN=db" {
		t.Errorf("subject %s", got)
	}
	if dn, err := SubjectOf(c); err != nil || !reflect.DeepEqual(dn, out.Subject) {
		t.Errorf("in the certificate: %v, %v", dn, err)
	}
	if len(out.Notes) != 1 || !strings.Contains(out.Notes[0], "localityName") {
		t.Errorf("notes %q", out.Notes)
	}
	switch {
	case c.IsCA || !c.BasicConstraintsValid:
		t.Error("basicConstraints")
	case c.KeyUsage != x509.KeyUsageDigitalSignature|x509.KeyUsageKeyEncipherment:
		t.Errorf("key usage %b", c.KeyUsage)
	case !slices.Equal(c.ExtKeyUsage, []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}):
		t.Errorf("extended key usage %v", c.ExtKeyUsage)
	case len(c.SubjectKeyId) != 20 || string(c.AuthorityKeyId) != string(by.Certificate.SubjectKeyId):
		t.Error("key ids")
	case !slices.Equal(c.CRLDistributionPoints, []string{"http://crl.example.com/x.crl"}):
		t.Errorf("CRL %v", c.CRLDistributionPoints)
	case !slices.Equal(c.DNSNames, []string{"db.example.com", "db"}) || len(c.IPAddresses) != 1:
		t.Errorf("names %v %v", c.DNSNames, c.IPAddresses)
	case !c.NotAfter.Equal(now().Add(10 * day)):
		t.Errorf("until %s", c.NotAfter)
	case !k.PublicKey.Equal(c.PublicKey):
		t.Error("another key")
	}
	ec, err := p.Certify(source(), by, Order{Form: form(t, "client"), Request: ask(t, key(t), x509.CertificateRequest{}), Subject: DN{{"countryName", "DE"}, {"commonName", "it"}}})
	if err != nil {
		t.Fatal(err)
	}
	if ec.Leaf.KeyUsage != x509.KeyUsageDigitalSignature || !ec.Leaf.NotAfter.Equal(now().Add(90*day)) || ec.Leaf.CRLDistributionPoints != nil {
		t.Errorf("%b until %s", ec.Leaf.KeyUsage, ec.Leaf.NotAfter)
	}
}

// TestPolicyCheck: a policy that says what nobody can obey is refused.
func TestPolicyCheck(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*Policy){
		"an unknown field":   func(p *Policy) { p.Subject["title"] = RuleOptional },
		"an unknown rule":    func(p *Policy) { p.Subject["commonName"] = "required" },
		"a bare pattern":     func(p *Policy) { p.SANs = []string{"example.com"} },
		"a star inside":      func(p *Policy) { p.SANs = []string{"dns:a.*.com"} },
		"a glued star":       func(p *Policy) { p.SANs = []string{"dns:*example.com"} },
		"a bad range":        func(p *Policy) { p.SANs = []string{"ip:10.0.0.0/99"} },
		"a member's URI":     func(p *Policy) { p.SANs = []string{"uri:holdfast://x/**"} },
		"a bad mail pattern": func(p *Policy) { p.SANs = []string{"email:*"} },
		"an unknown key":     func(p *Policy) { p.Keys = []string{"dsa"} },
		"no key":             func(p *Policy) { p.Keys = nil },
		"RSA of 1024":        func(p *Policy) { p.MinRSABits = 1024 },
		"SHA-1":              func(p *Policy) { p.MinHash = "sha1" },
		"no life":            func(p *Policy) { p.Life = 0 },
		"life over max":      func(p *Policy) { p.Life, p.MaxLife = Duration(2*day), Duration(day) },
		"an unknown profile": func(p *Policy) { p.Profiles = []string{"root"} },
		"no profile":         func(p *Policy) { p.Profiles = nil },
	} {
		p := DefaultPolicy()
		change(&p)
		if err := p.Check(); !errors.Is(err, ErrBadPolicy) {
			t.Errorf("%s: %v", name, err)
		}
	}
	p := DefaultPolicy()
	if err := p.Check(); err != nil {
		t.Error(err)
	}
}

func TestPatterns(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		pattern, name string
		want          bool
	}{
		{"dns:db.example.com", "db.example.com", true}, {"dns:db.example.com", "DB.Example.com", true}, {"dns:db.example.com", "x.db.example.com", false},
		{"dns:*.example.com", "db.example.com", true}, {"dns:*.example.com", "a.b.example.com", false}, {"dns:*.example.com", "example.com", false},
		{"dns:*.example.com", "evilexample.com", false}, {"dns:**.example.com", "a.b.example.com", true}, {"dns:**.example.com", "example.com", false},
		{"dns:**.example.com", "xexample.com", false}, {"dns:*", "db", true}, {"dns:*", "db.x", false}, {"dns:**", "db.x", true},
		{"ip:10.0.0.0/8", "10.1.2.3", true}, {"ip:10.0.0.0/8", "11.1.2.3", false}, {"ip:10.0.0.1", "10.0.0.1", true}, {"ip:10.0.0.1", "10.0.0.2", false},
		{"ip:::/0", "fe80::1", true}, {"ip:::/0", "10.0.0.1", false}, {"dns:**", "10.0.0.1", false},
	} {
		p := Policy{SANs: []string{c.pattern}}
		n, err := parseHosts([]string{c.name})
		if err != nil {
			t.Fatal(err)
		}
		if got := p.allow(n) == nil; got != c.want {
			t.Errorf("%s allows %s: %t", c.pattern, c.name, got)
		}
	}
	p := Policy{SANs: []string{"uri:spiffe://x/a/**", "email:*@example.com"}}
	for text, want := range map[string]bool{"spiffe://x/a": true, "spiffe://x/a/b": true, "spiffe://x/ab": false, "spiffe://x/a/../b": false, "spiffe://y/a": false} {
		u, err := url.Parse(text)
		if err != nil {
			t.Fatal(err)
		}
		if got := p.allow(altNames{uris: []*url.URL{u}}) == nil; got != want {
			t.Errorf("%s: %t", text, got)
		}
	}
	for text, want := range map[string]bool{"a@example.com": true, "a@b.example.com": false, "@example.com": false, "a@example.com@evil.com": false, "a\x00b@example.com": false, "a\x1b[2Jb@example.com": false, "a b@example.com": false} {
		if got := p.allow(altNames{emails: []string{text}}) == nil; got != want {
			t.Errorf("%s: %t", text, got)
		}
	}
}

// TestCertifyLeavesOut: what tools put into requests by themselves stands in no one's way; what is not given is said.
func TestCertifyLeavesOut(t *testing.T) {
	t.Parallel()
	by := named(t, "/CN=Example CA")
	usage := func(bits ...int) pkix.Extension {
		b := asn1.BitString{Bytes: make([]byte, 2), BitLength: 9}
		for _, i := range bits {
			b.Bytes[i/8] |= 0x80 >> (i % 8)
		}
		return extension(t, 15, b)
	}
	host := asn1.RawValue{Class: asn1.ClassContextSpecific, Tag: 2, Bytes: []byte("db.example.com")}
	upn := asn1.RawValue{Class: asn1.ClassContextSpecific, Tag: 0, IsCompound: true, Bytes: []byte{6, 1, 42, 0xa0, 3, 12, 1, 'x'}}
	ec, rsa := key(t), rsaKey(t, 2048)
	for name, c := range map[string]struct {
		key   crypto.Signer
		asked []pkix.Extension
		left  []string
	}{
		"nothing asked":                {ec, nil, nil},
		"openssl's section v3_req":     {rsa, []pkix.Extension{extension(t, 19, struct{}{}), usage(0, 1, 2)}, []string{"key usage nonRepudiation"}},
		"keyEncipherment for an EC":    {ec, []pkix.Extension{usage(0, 2)}, []string{"key usage keyEncipherment"}},
		"every usage":                  {rsa, []pkix.Extension{usage(0, 1, 2, 3, 4, 5, 6, 7, 8)}, []string{"nonRepudiation", "dataEncipherment", "keyAgreement", "keyCertSign", "cRLSign", "encipherOnly", "decipherOnly"}},
		"clientAuth for a server":      {ec, []pkix.Extension{extension(t, 37, []asn1.ObjectIdentifier{{1, 3, 6, 1, 5, 5, 7, 3, 1}, {1, 3, 6, 1, 5, 5, 7, 3, 2}, {1, 2, 3}})}, []string{"extended key usage clientAuth", "extended key usage 1.2.3"}},
		"certbot's --must-staple":      {ec, []pkix.Extension{{Id: asn1.ObjectIdentifier{1, 3, 6, 1, 5, 5, 7, 1, 24}, Value: []byte{0x30, 3, 2, 1, 5}}}, []string{"must-staple"}},
		"an extension that is unknown": {ec, []pkix.Extension{{Id: asn1.ObjectIdentifier{1, 2, 3}, Critical: true, Value: []byte{5, 0}}}, []string{"extension 1.2.3"}},
		"a name of Windows":            {ec, []pkix.Extension{extension(t, 17, []asn1.RawValue{host, upn})}, []string{"otherName"}},
	} {
		r := x509.CertificateRequest{Subject: pkix.Name{CommonName: "db"}, ExtraExtensions: c.asked}
		if name != "a name of Windows" {
			r.DNSNames = []string{"db.example.com"}
		}
		p := DefaultPolicy()
		out, err := p.Certify(source(), by, Order{Form: form(t, "server"), Request: ask(t, c.key, r)})
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		notes := strings.Join(out.Notes, "\n")
		if len(out.Notes) != len(c.left) || slices.ContainsFunc(c.left, func(s string) bool { return !strings.Contains(notes, s) }) {
			t.Errorf("%s: notes %q, left out are %q", name, out.Notes, c.left)
		}
		leaf, usage := out.Leaf, x509.KeyUsageDigitalSignature
		if c.key == crypto.Signer(rsa) {
			usage |= x509.KeyUsageKeyEncipherment
		}
		if leaf.IsCA || leaf.KeyUsage != usage || !slices.Equal(leaf.ExtKeyUsage, []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}) || len(leaf.Extensions) != 6 || !slices.Equal(leaf.DNSNames, []string{"db.example.com"}) {
			t.Errorf("%s: certified more than the profile gives: %+v", name, leaf)
		}
	}
}

func TestDN(t *testing.T) {
	t.Parallel()
	dn, err := ParseDN(`/C=DE/O=A \/ B/CN=back\\slash/emailAddress=a@b.c/OU=`)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := ParseDN(dn.String()); err != nil || !reflect.DeepEqual(got, dn) || dn.Get("organizationName")[0] != "A / B" || dn.CommonName() != `back\slash` || len(dn) != 4 {
		t.Errorf("%v %v %v", dn, got, err)
	}
	raw, err := dn.encode()
	if err != nil {
		t.Fatal(err)
	}
	if got, err := parseRawDN(raw); err != nil || !reflect.DeepEqual(got, dn) {
		t.Errorf("%v, %v", got, err)
	}
	for _, bad := range []string{"", "CN=x", "/XX=y", "/C=Germany", "/CN", "/C=D1", "/CN=john+emial=j@example.com", "/CN=a+=b"} {
		if dn, err := ParseDN(bad); !errors.Is(err, ErrBadName) {
			t.Errorf("%q: %v, %v", bad, dn, err)
		}
	}
}

// TestDNAsOpenSSL: a subject that somebody takes over from an openssl command names the same.
func TestDNAsOpenSSL(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	openssl, err := exec.LookPath("openssl")
	if err != nil {
		t.Skip("no openssl here")
	}
	text, err := EncodeKey(key(t))
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}
	for subject, want := range map[string]string{
		"/O=Example/CN=john+emailAddress=john@example.com": "/O=Example/CN=john/emailAddress=john@example.com",
		"/O=Example/OU=a+OU=b+CN=c/C=DE":                   "/O=Example/OU=a/OU=b/CN=c/C=DE",
		`/O=C\+\+/CN=a\+CN=b`:                              `/O=C\+\+/CN=a\+CN=b`,
		`/O=a\/b\\+CN=x`:                                   `/O=a\/b\\/CN=x`,
		"/O=+CN=x":                                         "/CN=x",
		"/CN=x=y+UID=z":                                    "/CN=x=y/UID=z",
		"/C=DE/ST=Bayern/L=Ulm/O=Example/OU=Ops/CN=x/emailAddress=x@example.com/serialNumber=7/street=a/postalCode=1/DC=example/UID=x/title=a/SN=b/GN=c": "",
	} {
		dn, err := ParseDN(subject)
		if err != nil || dn.String() != cmp.Or(want, subject) {
			t.Errorf("%s: %s, %v", subject, dn, err)
		}
		out, err := exec.CommandContext(t.Context(), openssl, "req", "-new", "-utf8", "-multivalue-rdn", "-key", file, "-subj", subject).Output()
		if err != nil {
			t.Fatalf("%s: %v", subject, err)
		}
		csr, err := ParseRequest(out)
		if err != nil {
			t.Fatal(err)
		}
		theirs, err := parseRawDN(csr.RawSubject)
		by := func(a, b DNField) int { return strings.Compare(a.Name+a.Value, b.Name+b.Value) } // DER sorts what is in one set
		if err != nil || !slices.Equal(slices.SortedFunc(slices.Values(theirs), by), slices.SortedFunc(slices.Values(dn), by)) {
			t.Errorf("%s is %s; openssl makes %s of it (%v)", subject, dn, theirs, err)
		}
		if raw, err := dn.encode(); err != nil || want == "" && !bytes.Equal(raw, csr.RawSubject) {
			t.Errorf("%s is encoded as %x, by openssl as %x (%v)", subject, raw, csr.RawSubject, err)
		}
	}
	if dn, err := ParseDN("/CN=C++ users"); err != nil || dn.CommonName() != "C++ users" {
		t.Errorf("a + that begins no field: %v, %v", dn, err)
	}
}

// TestListStreams: a list of many lines is what the standard library reads, whoever writes it with signature and lines; with
// other lines writing it fails.
func TestListStreams(t *testing.T) {
	t.Parallel()
	by := named(t, "/CN=x")
	rsaBy := Authority{Signer: rsaKey(t, 2048)}
	c, err := NewSelfSigned(source(), rsaBy.Signer, DN{{"commonName", "r"}}, day, Constraints{})
	if err != nil {
		t.Fatal(err)
	}
	rsaBy.Certificate = c
	for _, by := range []Authority{by, rsaBy} {
		for _, n := range []int{0, 1, 3, 1000} {
			all := make([]Revocation, n)
			for i := range all {
				serial, err := NewSerial(rand.Reader)
				if err != nil {
					t.Fatal(err)
				}
				all[i] = Revocation{Serial: serial, At: now().Add(-time.Duration(i) * time.Hour), Reason: []int{0, 1, 4}[i%3]}
			}
			if n > 2 {
				all[2].At = time.Date(2051, 1, 1, 0, 0, 0, 0, time.UTC)
			}
			lines := func(each func(Revocation) error) error {
				for _, r := range all {
					if err := each(r); err != nil {
						return err
					}
				}
				return nil
			}
			l := &List{Issuer: by.Certificate, Number: big.NewInt(300), This: now(), Next: now().Add(day), Hash: "sha384"}
			s, err := l.Sign(rand.Reader, by.Signer, lines)
			if err != nil {
				t.Fatal(err)
			}
			var b strings.Builder
			if err := l.Write(&b, s, lines); err != nil {
				t.Fatal(err)
			}
			list, err := x509.ParseRevocationList([]byte(b.String()))
			if err != nil {
				t.Fatal(err)
			}
			if err := list.CheckSignatureFrom(by.Certificate); err != nil {
				t.Error(err)
			}
			if size, err := l.Size(s); err != nil || size != int64(b.Len()) {
				t.Errorf("size %d, %v; written are %d", size, err, b.Len())
			}
			if len(list.RevokedCertificateEntries) != n || list.Number.Int64() != 300 || !list.NextUpdate.Equal(l.Next) || string(list.AuthorityKeyId) != string(by.Certificate.SubjectKeyId) {
				t.Errorf("%d lines, number %v, until %v", len(list.RevokedCertificateEntries), list.Number, list.NextUpdate)
			}
			for i, e := range list.RevokedCertificateEntries {
				if e.SerialNumber.Cmp(all[i].Serial) != 0 || !e.RevocationTime.Equal(all[i].At) || e.ReasonCode != all[i].Reason {
					t.Fatalf("line %d: %v", i, e)
				}
			}
			if n == 0 {
				continue
			}
			b.Reset()
			all[0].Serial = new(big.Int).Add(all[0].Serial, big.NewInt(1))
			if err := l.Write(&b, s, lines); !errors.Is(err, errEntriesChanged) {
				t.Errorf("other lines: %v", err)
			}
			all = all[1:]
			if err := l.Write(&b, s, lines); !errors.Is(err, errEntriesChanged) {
				t.Errorf("fewer lines: %v", err)
			}
		}
	}
	_, ed, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	c, err = NewSelfSigned(source(), ed, DN{{"commonName", "e"}}, day, Constraints{})
	if err != nil {
		t.Fatal(err)
	}
	l := List{Issuer: c, Number: big.NewInt(1), This: now(), Next: now().Add(day)}
	if _, err := l.Sign(rand.Reader, ed, func(func(Revocation) error) error { return nil }); !errors.Is(err, ErrAuthority) {
		t.Errorf("a list by Ed25519: %v", err)
	}
}

// BenchmarkList signs and writes a list of 100,000 lines; what is held at once is a line.
func BenchmarkList(b *testing.B) {
	key, err := GenerateKey(rand.Reader)
	if err != nil {
		b.Fatal(err)
	}
	c, err := NewSelfSigned(source(), key, DN{{"commonName", "x"}}, day, Constraints{})
	if err != nil {
		b.Fatal(err)
	}
	serial := new(big.Int).Lsh(big.NewInt(1), 128)
	lines := func(each func(Revocation) error) error {
		for range 100_000 {
			if err := each(Revocation{Serial: serial, At: now(), Reason: 1}); err != nil {
				return err
			}
		}
		return nil
	}
	l := List{Issuer: c, Number: big.NewInt(1), This: now(), Next: now().Add(day)}
	b.ReportAllocs()
	for b.Loop() {
		s, err := l.Sign(rand.Reader, key, lines)
		if err != nil {
			b.Fatal(err)
		}
		if err := l.Write(io.Discard, s, lines); err != nil {
			b.Fatal(err)
		}
		b.SetBytes(s.Bytes)
	}
}

// TestRequestOnAnotherCurve: the reason is the key, and says which keys there are.
func TestRequestOnAnotherCurve(t *testing.T) {
	const secp256k1 = `-----BEGIN CERTIFICATE REQUEST-----
MIH9MIGkAgEAMBkxFzAVBgNVBAMMDmsxLmV4YW1wbGUuY29tMFYwEAYHKoZIzj0C
AQYFK4EEAAoDQgAEWLA06TyWKxxNKPW6AO2Ej2zGt4xYUHX5HeCJ3xx9yXGlG0bt
qRErQbr2AJAXZtbK4wi0jtSpy8Tcj0AcGWeYOKAsMCoGCSqGSIb3DQEJDjEdMBsw
GQYDVR0RBBIwEIIOazEuZXhhbXBsZS5jb20wCgYIKoZIzj0EAwIDSAAwRQIhAJpe
NEYQ4gKNAsmXZ2V+SPnKsG2johpBgd6yjtDpapnCAiB/WuJU/ANh+Pwz9LY8iQKl
9hRNOPNY0geDzaHBRh0Z2w==
-----END CERTIFICATE REQUEST-----
`
	_, err := ParseRequest([]byte(secp256k1))
	refusal(t, "secp256k1", err, ErrWeakKey, "P-256")
}
