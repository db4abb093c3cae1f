package authn

import (
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"math/big"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/security/certs"
)

// TestListOfIssuerSpeltAnotherWay: a CA that was certified anew by another tool signs its lists under the same name in another encoding.
func TestListOfIssuerSpeltAnotherWay(t *testing.T) {
	t.Parallel()
	src := certs.Source{Now: time.Unix(2e9, 0), Rand: rand.Reader}
	key, err := certs.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	root, err := certs.NewSelfSigned(src, key, certs.DN{{Name: "organizationName", Value: "Corp"}}, time.Hour, certs.Constraints{})
	if err != nil {
		t.Fatal(err)
	}
	for value, want := range map[string]bool{"Corp": true, "corp  ": true, "Other": false} {
		again := *root
		again.RawSubject, err = asn1.Marshal(pkix.RDNSequence{{{Type: asn1.ObjectIdentifier{2, 5, 4, 10}, Value: asn1.RawValue{Tag: asn1.TagUTF8String, Bytes: []byte(value)}}}})
		if err != nil {
			t.Fatal(err)
		}
		der, err := x509.CreateRevocationList(src.Rand, &x509.RevocationList{
			Number: big.NewInt(1), ThisUpdate: src.Now, NextUpdate: src.Now.Add(time.Hour),
			RevokedCertificateEntries: []x509.RevocationListEntry{{SerialNumber: big.NewInt(5), RevocationTime: src.Now}},
		}, &again, key)
		if err != nil {
			t.Fatal(err)
		}
		lists, err := parseRevocations(der)
		if err != nil {
			t.Fatal(err)
		}
		leaf := &x509.Certificate{SerialNumber: big.NewInt(5)}
		if got := lists.revoked([]*x509.Certificate{leaf, root}) == leaf; got != want {
			t.Errorf("a list of %q: revoked %t", value, got)
		}
		if said := lists.warnings([]*x509.Certificate{root}, src.Now); (len(said) == 0) != want {
			t.Errorf("a list of %q: %q", value, said)
		}
	}
}

// TestOlderList: only a list that is behind in number and date is an old one put back.
func TestOlderList(t *testing.T) {
	t.Parallel()
	list := func(number, minute int64) *x509.RevocationList {
		l := &x509.RevocationList{ThisUpdate: time.Unix(2e9+60*minute, 0)}
		if number > 0 {
			l.Number = big.NewInt(number)
		}
		return l
	}
	for _, c := range []struct {
		what    string
		a, than *x509.RevocationList
		want    bool
	}{
		{"the same", list(5, 5), list(5, 5), false},
		{"put back", list(4, 4), list(5, 5), true},
		{"two within a second", list(4, 5), list(5, 5), true},
		{"one number twice", list(5, 4), list(5, 5), true},
		{"a count that began anew", list(1, 6), list(5, 5), false},
		{"a clock that was set back", list(6, 4), list(5, 5), false},
		{"without numbers, earlier", list(0, 4), list(0, 5), true},
		{"without a number now, later", list(0, 6), list(5, 5), false},
		{"without a number now, earlier", list(0, 4), list(5, 5), true},
	} {
		if got := older(c.a, c.than); got != c.want {
			t.Errorf("%s: %t", c.what, got)
		}
	}
}
