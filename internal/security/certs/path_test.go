package certs

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"net"
	"strings"
	"testing"
	"time"
)

// constrained makes a root with name constraints, and an authority below it that has none.
func constrained(t *testing.T, change func(*x509.Certificate)) Authority {
	t.Helper()
	top, own := key(t), key(t)
	root := &x509.Certificate{Subject: pkix.Name{CommonName: "Corp"}, NotAfter: now().Add(2000 * day), IsCA: true, MaxPathLen: 1, KeyUsage: x509.KeyUsageCertSign}
	change(root)
	r, err := sign(source(), root, root, top.Public(), top)
	if err != nil {
		t.Fatal(err)
	}
	c := upstream(t, Authority{Certificate: r, Signer: top}, pkix.Name{Organization: []string{"Corp"}, CommonName: "ext"}, own.Public(), func(*x509.Certificate) {})
	return Authority{Certificate: c, Signer: own, Above: []*x509.Certificate{r}}
}

// directoryConstraints is the extension that crypto/x509 does not make.
func directoryConstraints(t *testing.T, permitted, excluded string) pkix.Extension {
	t.Helper()
	trees := func(subject string) []subtree {
		if subject == "" {
			return nil
		}
		dn, err := ParseDN(subject)
		if err != nil {
			t.Fatal(err)
		}
		raw, err := dn.encode()
		if err != nil {
			t.Fatal(err)
		}
		return []subtree{{Base: asn1.RawValue{Class: asn1.ClassContextSpecific, Tag: 4, IsCompound: true, Bytes: raw}}}
	}
	e := extension(t, 30, subtrees{trees(permitted), trees(excluded)})
	e.Critical = true
	return e
}

// TestConstraintsAbove: what a certificate above the authority's own forbids is refused, also where only others than
// crypto/x509 look: in the subject.
func TestConstraintsAbove(t *testing.T) {
	t.Parallel()
	dns := constrained(t, func(c *x509.Certificate) {
		c.PermittedDNSDomains, c.PermittedDNSDomainsCritical = []string{"corp.example"}, true
		c.PermittedEmailAddresses = []string{"corp.example"}
		c.ExcludedIPRanges = []*net.IPNet{{IP: net.IPv4(10, 0, 0, 0).To4(), Mask: net.CIDRMask(8, 32)}}
	})
	clients := constrained(t, func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth} })
	within := constrained(t, func(c *x509.Certificate) {
		c.ExtraExtensions = []pkix.Extension{directoryConstraints(t, "/O=CORP", "/O=Corp/OU=Secret")}
	})
	k := key(t)
	for _, c := range []struct {
		what    string
		by      Authority
		profile string
		subject string
		hosts   []string
		allowed bool
	}{
		{"a host inside", dns, "server", "/CN=a", []string{"a.corp.example"}, true},
		{"a host outside", dns, "server", "/CN=a", []string{"www.other.org"}, false},
		{"an address that is excluded", dns, "server", "/CN=a", []string{"10.1.2.3"}, false},
		{"a common name like a host outside", dns, "client", "/CN=www.other.org", nil, false},
		{"a common name like a host inside", dns, "client", "/CN=www.corp.example", nil, true},
		{"a common name beside a host", dns, "server", "/CN=www.other.org", []string{"a.corp.example"}, true},
		{"a person", dns, "client", "/CN=alice", nil, true},
		{"a mail address outside", dns, "client", "/CN=alice/emailAddress=alice@other.org", nil, false},
		{"a mail address inside", dns, "client", "/CN=alice/emailAddress=alice@corp.example", nil, true},
		{"a client below clients", clients, "client", "/CN=a", nil, true},
		{"a server below clients", clients, "server", "/CN=a", []string{"a.example"}, false},
		{"a subject inside", within, "client", "/O=corp/CN=a", nil, true},
		{"a subject outside", within, "client", "/O=Other/CN=a", nil, false},
		{"a subject without organization", within, "client", "/CN=a", nil, false},
		{"a subject that is excluded", within, "client", "/O=Corp/OU=Secret/CN=a", nil, false},
	} {
		p := DefaultPolicy()
		subject, err := ParseDN(c.subject)
		if err != nil {
			t.Fatal(err)
		}
		_, err = p.Certify(source(), c.by, Order{Form: form(t, c.profile), Request: ask(t, k, x509.CertificateRequest{}), Subject: subject, Hosts: c.hosts})
		if c.allowed && err != nil {
			t.Errorf("%s: %v", c.what, err)
		} else if !c.allowed {
			refusal(t, c.what, err, ErrPolicy, "clients would reject the certificate")
		}
	}
	// A root that has ended is made anew for the same key: clients have the new one.
	late := source()
	late.Now = now().Add(50 * day)
	dns.Above[0].NotAfter = now()
	p := DefaultPolicy()
	if _, err := p.Certify(late, dns, Order{Form: form(t, "server"), Request: ask(t, k, x509.CertificateRequest{}), Subject: DN{{"commonName", "a"}}, Hosts: []string{"a.corp.example"}, Life: day}); err != nil {
		t.Error(err)
	}
}

// TestChainOfOthers: a chain that crypto/x509 takes and OpenSSL does not is refused.
func TestChainOfOthers(t *testing.T) {
	t.Parallel()
	by := constrained(t, func(*x509.Certificate) {})
	if err := CheckChain(now(), append([]*x509.Certificate{by.Certificate}, by.Above...), by.Signer.Public()); err != nil {
		t.Fatal(err)
	}
	twice := constrained(t, func(c *x509.Certificate) { c.MaxPathLen = -1 })
	if err := CheckChain(now(), []*x509.Certificate{twice.Certificate, twice.Above[0], twice.Above[0]}, twice.Signer.Public()); err != nil {
		t.Errorf("a root that stands there twice: %v", err)
	}
	other := *by.Above[0]
	other.SubjectKeyId = []byte("another")
	refusal(t, "another key identifier above", CheckChain(now(), []*x509.Certificate{by.Certificate, &other}, by.Signer.Public()), ErrBadChain, "key identifier")
	by = constrained(t, func(c *x509.Certificate) {
		c.ExtraExtensions = []pkix.Extension{directoryConstraints(t, "/O=Other", "")}
	})
	refusal(t, "a subject that the root forbids", CheckChain(now(), append([]*x509.Certificate{by.Certificate}, by.Above...), by.Signer.Public()), ErrBadChain, "forbid the subject")
}

// TestCheckPathKeyIdentifier: an issuer's certificate with another key identifier is not found by what was issued before.
func TestCheckPathKeyIdentifier(t *testing.T) {
	t.Parallel()
	by, p := named(t, "/CN=ca"), DefaultPolicy()
	out, err := p.Certify(source(), by, Order{Form: form(t, "client"), Request: ask(t, key(t), x509.CertificateRequest{}), Subject: DN{{"commonName", "a"}}})
	if err != nil {
		t.Fatal(err)
	}
	for id, good := range map[string]bool{string(by.Certificate.SubjectKeyId): true, "": true, "another": false} {
		issuer := *by.Certificate
		issuer.SubjectKeyId = []byte(id)
		if err := CheckPath(now(), out.Leaf, []*x509.Certificate{&issuer}); (err == nil) != good {
			t.Errorf("%q: %v", id, err)
		}
	}
}

// TestWholeLife: a bound in days holds from notBefore to notAfter, both included, and an hour that is asked for is an hour.
func TestWholeLife(t *testing.T) {
	t.Parallel()
	by, k := named(t, "/CN=ca"), key(t)
	for _, c := range []struct{ bound, life, left time.Duration }{
		{825 * day, 825 * day, 825*day - time.Hour - time.Second},
		{825 * day, 90 * day, 90 * day},
		{90 * day, 90 * day, 90*day - time.Hour - time.Second},
		{time.Hour, time.Hour, time.Hour},
	} {
		p := DefaultPolicy()
		p.Life, p.MaxLife = Duration(min(c.bound, 90*day)), Duration(c.bound)
		out, err := p.Certify(source(), by, Order{Form: form(t, "client"), Request: ask(t, k, x509.CertificateRequest{}), Subject: DN{{"commonName", "a"}}, Life: c.life})
		if err != nil {
			t.Fatal(err)
		}
		if left := out.Leaf.NotAfter.Sub(now()); left != c.left || out.Leaf.NotBefore.After(now().Add(-time.Hour)) {
			t.Errorf("%s of at most %s: %s, from %s", c.life, c.bound, left, out.Leaf.NotBefore)
		}
	}
}

// TestStrictFaults: what is made here lacks nothing; what others make may lack all of it.
func TestStrictFaults(t *testing.T) {
	t.Parallel()
	by := constrained(t, func(*x509.Certificate) {})
	if got := StrictFaults(append([]*x509.Certificate{by.Certificate}, by.Above...)); len(got) != 0 {
		t.Errorf("%q", got)
	}
	bare := *by.Certificate
	bare.Extensions, bare.SubjectKeyId, bare.AuthorityKeyId = nil, nil, nil
	got := StrictFaults([]*x509.Certificate{&bare})
	if len(got) != 1 || !strings.HasSuffix(got[0], "lacks basicConstraints marked critical, keyUsage, subjectKeyIdentifier, authorityKeyIdentifier") {
		t.Errorf("%q", got)
	}
}
