package certs

import (
	"bytes"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/security/policy"
)

// granted certifies a request for the holder of a grant to ci, with the default policy. Unless l has
// hosts, the grant has every host.
func granted(t *testing.T, by Authority, l Limits, profile string, r x509.CertificateRequest) (*Certificate, error) {
	t.Helper()
	p := DefaultPolicy()
	if l.Hosts == nil {
		l.Hosts = p.SANs
	}
	l, err := p.Limit(l, "ci", nil)
	if err != nil {
		t.Fatal(err)
	}
	return p.Certify(source(), by, Order{Form: form(t, profile), Request: ask(t, key(t), r), Limits: &l})
}

func renewed(t *testing.T, by Authority, old *Certificate, subject pkix.Name) (*Certificate, error) {
	t.Helper()
	p := DefaultPolicy()
	o, err := p.Renewal(old.Leaf, ask(t, key(t), x509.CertificateRequest{Subject: subject}), form(t, "client"), nil)
	if err != nil {
		return nil, err
	}
	return p.Certify(source(), by, o)
}

// TestCommonNameByHostName: servers take the common name of a client for a user, and any word is a host name.
func TestCommonNameByHostName(t *testing.T) {
	t.Parallel()
	by := named(t, "/CN=web")
	chosen, domain := Limits{Names: []string{"ci"}}, Limits{Hosts: []string{"*.ci.example"}}
	for _, c := range []struct {
		limits              Limits
		profile, name, host string
		allowed             bool
	}{
		{Limits{}, "client", "ann", "ann", false},
		{Limits{}, "client", "", "ann", false},
		{Limits{}, "client", "Ann", "ann", false},
		{Limits{}, "client", "ann.smith", "ann.smith", false},
		{Limits{}, "peer", "root", "root", false},
		{Limits{Hosts: []string{"*"}}, "etcd-client", "ann", "ann", false},
		{chosen, "peer", "ann.smith", "ann.smith", false},
		{chosen, "client", "ci", "ann", true},
		{chosen, "server", "db", "db", true},
		{Limits{}, "peer", "db.example", "db.example", true},
		{Limits{Hosts: []string{"db"}}, "peer", "db", "db", true},
		{domain, "client", "a.ci.example", "a.ci.example", true},
	} {
		_, err := granted(t, by, c.limits, c.profile, x509.CertificateRequest{Subject: pkix.Name{CommonName: c.name}, DNSNames: []string{c.host}})
		if c.allowed && err != nil || !c.allowed && !errors.Is(err, ErrLimits) {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestSerialNumberInSubject(t *testing.T) {
	t.Parallel()
	by := named(t, "/CN=web")
	router := func(serials ...string) pkix.Name {
		name := pkix.Name{CommonName: "ci"}
		for _, s := range serials {
			name.ExtraNames = append(name.ExtraNames, pkix.AttributeTypeAndValue{Type: []int{2, 5, 4, 5}, Value: s})
		}
		name.ExtraNames = append(name.ExtraNames, pkix.AttributeTypeAndValue{Type: []int{1, 2, 840, 113549, 1, 9, 2}, Value: "unstructured"})
		return name
	}
	for _, c := range []struct {
		limit   string
		serials []string
		want    string // empty: refused
	}{
		{"/serialNumber=FOC*", []string{"JAD1"}, ""},
		{"/serialNumber=FOC*", nil, ""},
		{"/serialNumber=FOC*", []string{"FOC1", "JAD1"}, ""},
		{"/serialNumber=FOC1", []string{"FOC2"}, ""},
		{"", []string{"FOC1"}, "/CN=ci"},
		{"/serialNumber=FOC1", nil, "/CN=ci/serialNumber=FOC1"},
		{"/O=Example/serialNumber=FOC*", []string{"FOC1"}, "/O=Example/CN=ci/serialNumber=FOC1"},
	} {
		made, err := granted(t, by, Limits{Subject: c.limit}, "client", x509.CertificateRequest{Subject: router(c.serials...)})
		if c.want == "" {
			refusal(t, c.limit, err, ErrLimits, "serialNumber")
			continue
		}
		if err != nil || made.Subject.String() != c.want {
			t.Errorf("%+v: %+v, %v", c, made, err)
			continue
		}
		if c.limit != "" {
			_, err = renewed(t, by, made, router("FOC2"))
			refusal(t, "a renewal for another device", err, ErrPolicy, "cannot change the subject")
		}
		if next, err := renewed(t, by, made, router(c.serials...)); err != nil || !bytes.Equal(next.Leaf.RawSubject, made.Leaf.RawSubject) {
			t.Errorf("%+v, renewed with its first request: %+v, %v", c, next, err)
		}
	}
}

// TestLongHostName: a name that is too long for a common name leaves the subject empty.
func TestLongHostName(t *testing.T) {
	t.Parallel()
	by, p := named(t, "/CN=web"), DefaultPolicy()
	long := strings.Repeat("a", 63) + ".example"
	_, err := p.Certify(source(), by, Order{Form: form(t, "server"), Request: ask(t, key(t), x509.CertificateRequest{DNSNames: []string{"a.example"}})})
	refusal(t, "a short name without a common name", err, ErrPolicy, "must be supplied")

	for _, c := range []struct {
		hosts []string
		want  string
	}{{[]string{long}, ""}, {[]string{long, "a.example"}, "a.example"}} {
		proven, err := p.ProvenSubject(by.Certificate, c.hosts)
		if err != nil || proven.CommonName() != c.want {
			t.Errorf("the proven subject is %v: %v", proven, err)
		}
		made, err := granted(t, by, Limits{}, "server", x509.CertificateRequest{DNSNames: c.hosts})
		if err != nil {
			t.Fatal(err)
		}
		critical := slices.ContainsFunc(made.Leaf.Extensions, func(e pkix.Extension) bool { return e.Id.Equal(extensionID(17)) && e.Critical })
		if made.Subject.CommonName() != c.want || made.Leaf.VerifyHostname(long) != nil || critical != (c.want == "") { // RFC 5280 section 4.2.1.6
			t.Errorf("%q: the subject %v, critical names %v", c.hosts, made.Subject, critical)
		}
		if _, err := renewed(t, by, made, pkix.Name{}); err != nil {
			t.Errorf("%q, renewed: %v", c.hosts, err)
		}
	}
	if p.Subject[fieldCommon] != RuleSupplied {
		t.Error("the policy has changed")
	}
}

// TestKeyIdentifiers: during a rotation two CAs have one name, and only these identifiers tell them apart.
func TestKeyIdentifiers(t *testing.T) {
	t.Parallel()
	top, own := root(t), named(t, "/CN=web")
	member := issuer(t, top, policy.RoleMember)
	anchor, err := newAnchor(source(), member.Certificate, member.Signer, 0)
	if err != nil {
		t.Fatal(err)
	}
	namesake, err := granted(t, own, Limits{Names: []string{"web"}}, "client", x509.CertificateRequest{Subject: pkix.Name{CommonName: "web"}})
	if err != nil {
		t.Fatal(err)
	}
	for what, pair := range map[string][2]*x509.Certificate{
		"root": {top.Certificate, top.Certificate}, "named CA": {own.Certificate, own.Certificate}, "issuer": {member.Certificate, top.Certificate},
		"anchor": {anchor, member.Certificate}, "a leaf with its issuer's name": {namesake.Leaf, own.Certificate},
	} {
		if c, by := pair[0], pair[1]; len(c.SubjectKeyId) == 0 || !bytes.Equal(c.AuthorityKeyId, by.SubjectKeyId) {
			t.Errorf("%s names the key %x, want %x", what, c.AuthorityKeyId, by.SubjectKeyId)
		}
	}
}

func TestProvenProfiles(t *testing.T) {
	t.Parallel()
	p := DefaultPolicy()
	p.Profiles = append(p.Profiles, "code", "ocsp", spiffeForm)
	for _, profile := range []string{"code", "ocsp", spiffeForm, "swarm-node", "unknown"} {
		refusal(t, profile, p.CheckProven(profile), ErrPolicy, profile)
	}
	if err := errors.Join(p.CheckProven("server"), p.CheckProven("client"), p.CheckProven("peer")); err != nil {
		t.Error(err)
	}
}
