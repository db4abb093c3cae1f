package certs

import (
	"crypto/x509"
	"encoding/asn1"
	"net/url"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

func withOwn(name string, own OwnProfile) *Policy {
	p := DefaultPolicy()
	p.Profiles, p.OwnProfiles = append(p.Profiles, name), map[string]OwnProfile{name: own}
	return &p
}

func TestOwnProfileRefused(t *testing.T) {
	t.Parallel()
	client := []string{"clientAuth"}
	for usages, hint := range map[string]string{
		"": "every purpose", "2.5.29.37.0": "other usages", "2.5.29.37.00": "nor an OID", "2.16.840.1.113730.4.1": "other usages", "anyExtendedKeyUsage": "neither",
		"1": "nor an OID", "7.1": "nor an OID", "2.25.2147483648": "2^31", "clientAuth 1.3.6.1.5.5.7.3.2": "twice", "timeStamping clientAuth": "the only usage",
	} {
		refusal(t, usages, withOwn("x", OwnProfile{ExtendedUsages: strings.Fields(usages)}).Check(), ErrBadPolicy, hint)
	}
	for name, hint := range map[string]string{"server": "built-in profile", "admin": "built-in profile", "a.b": "a-z", "": "a-z"} {
		refusal(t, name, withOwn(name, OwnProfile{ExtendedUsages: client}).Check(), ErrBadPolicy, hint)
	}
	for hint, own := range map[string]OwnProfile{
		"keyCertSign": {KeyUsages: []string{"keyCertSign"}}, "cRLSign": {KeyUsages: []string{"cRLSign"}},
		"825d": {MaxLife: Duration(826 * day)}, "life <= max-life": {Life: 2, MaxLife: 1},
	} {
		own.ExtendedUsages = client
		refusal(t, hint, withOwn("x", own).Check(), ErrBadPolicy, hint)
	}
}

func TestOwnProfile(t *testing.T) {
	t.Parallel()
	by, request := named(t, "/CN=x"), ask(t, key(t), x509.CertificateRequest{})
	certify := func(own OwnProfile, life time.Duration) (*Certificate, error) {
		p := withOwn("x", own)
		f, _ := p.Form("x")
		return p.Certify(source(), by, Order{Form: f, Request: request, Subject: DN{{"commonName", "ann"}}, Life: life})
	}
	own := OwnProfile{KeyUsages: []string{"keyEncipherment", "keyAgreement"}, ExtendedUsages: []string{"1.2.3"}, Life: Duration(day), MaxLife: Duration(2 * day)}
	out, err := certify(own, 0)
	if err != nil {
		t.Fatal(err)
	}
	if l := out.Leaf; l.KeyUsage != x509.KeyUsageKeyAgreement || l.ExtKeyUsage != nil || len(l.UnknownExtKeyUsage) != 1 || !l.NotAfter.Equal(now().Add(day)) {
		t.Errorf("%b %v %v until %v", l.KeyUsage, l.ExtKeyUsage, l.UnknownExtKeyUsage, l.NotAfter)
	}
	_, err = certify(own, 3*day)
	refusal(t, "too long", err, ErrPolicy, "2d at most")
	_, err = certify(OwnProfile{KeyUsages: []string{"keyEncipherment"}, ExtendedUsages: []string{"1.2.3"}}, 0)
	refusal(t, "no usage for this key", err, ErrPolicy, "RSA")
	_, err = certify(OwnProfile{ExtendedUsages: []string{"1.3.6.1.5.5.7.3.1"}}, 0)
	refusal(t, "a server by its OID", err, ErrPolicy, "is for servers")
	by.Certificate.UnknownExtKeyUsage = []asn1.ObjectIdentifier{{1, 2, 4}}
	_, err = certify(own, 0)
	refusal(t, "an authority for other usages", err, ErrPolicy, "1.2.3")
	p := DefaultPolicy()
	if changes, err := withOwn("x", own).Changes(&p); err != nil || len(changes) != 2 {
		t.Errorf("the removal of a profile is recorded as %q: %v", changes, err)
	}
}

func TestSVIDRefused(t *testing.T) {
	t.Parallel()
	by, k, p := named(t, "/CN=x"), key(t), DefaultPolicy()
	p.Profiles, p.SANs, p.Subject = []string{"spiffe"}, []string{"uri:spiffe://a.org/**", "uri:https://a.org/**"}, nil
	for ids, want := range map[string]*fault.Error{
		"": ErrPolicy, "spiffe://a.org/x spiffe://a.org/y": ErrPolicy, "spiffe://a.org/x https://a.org/y": ErrPolicy, "spiffe://b.org/x": ErrPolicy,
		"https://a.org/x": ErrBadName, "spiffe://a.org": ErrBadName, "spiffe://a.org/x/": ErrBadName, "spiffe://a.org/./x": ErrBadName, "spiffe://a.org/x%2Fy": ErrBadName,
		"spiffe://a.org/x?y": ErrBadName, "spiffe://a.org/x#y": ErrBadName, "spiffe://A.org/x": ErrBadName, "spiffe://a.org:1/x": ErrBadName, "spiffe://u@a.org/x": ErrBadName,
	} {
		var r x509.CertificateRequest
		for id := range strings.FieldsSeq(ids) {
			u, err := url.Parse(id)
			if err != nil {
				t.Fatal(err)
			}
			r.URIs = append(r.URIs, u)
		}
		_, err := p.Certify(source(), by, Order{Form: form(t, "spiffe"), Request: ask(t, k, r)})
		refusal(t, ids, err, want, "spiffe://")
	}
	refusal(t, "as a host that is proven", p.AllowHosts([]string{"spiffe://a.org/x"}), ErrBadName, "neither a host name")
}

// FuzzUsagesAndIDs: what is accepted has one spelling.
func FuzzUsagesAndIDs(f *testing.F) {
	for _, seed := range []string{"clientAuth", "1.2.3", "spiffe://a.org/x/Y"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		fuzztest.Limit(t, len(text))
		if id, err := parseUsage(text); err == nil && id.String() != text {
			if u, _ := extUsageOf(id); usageName(u) != text {
				t.Errorf("the usage %v", id)
			}
		}
		if n, err := parseNames([]string{text}); err != nil {
			fuzztest.Hinted(t, err)
		} else if len(n.uris) > 0 && (n.uris[0].String() != strings.TrimSpace(text) || n.checkSVID() != nil) {
			t.Errorf("the id %v", n.uris)
		}
	})
}
