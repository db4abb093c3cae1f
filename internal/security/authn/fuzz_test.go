package authn

import (
	"bytes"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"math/big"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

// TestEveryListCounts: of a file with several lists all are in force, or none and the file is refused with the line.
func TestEveryListCounts(t *testing.T) {
	t.Parallel()
	a := makeAuthority(t, "CA")
	one, two := crlPEM(a.crl(1, time.Time{}.AddDate(3000, 0, 0))), crlPEM(a.crl(2, time.Time{}.AddDate(3000, 0, 0)))
	both, joined := slices.Concat(one, two), slices.Concat(bytes.TrimSpace(one), two)
	for name, text := range map[string][]byte{"plain": both, "a byte-order mark": append([]byte("\ufeff"), both...), "indented": append([]byte("  "), bytes.ReplaceAll(both, []byte("\n"), []byte("\n  "))...)} {
		if r, err := parseRevocations(text); err != nil || len(r.lists) != 2 {
			t.Errorf("%s: %v, %v", name, r, err)
		}
	}
	for name, text := range map[string][]byte{"joined": joined, "another label": bytes.ReplaceAll(both, []byte("X509 CRL"), []byte("CRL")), "cut": both[:len(both)-30]} {
		if _, err := parseRevocations(text); err == nil || !strings.HasPrefix(err.Error(), "line ") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func FuzzParseRevocations(f *testing.F) {
	key, err := certs.GenerateKey(rand.Reader)
	if err != nil {
		f.Fatal(err)
	}
	root, err := certs.NewRoot(certs.Source{Now: time.Unix(2e9, 0), Rand: rand.Reader}, key, 1, time.Hour)
	if err != nil {
		f.Fatal(err)
	}
	der, err := x509.CreateRevocationList(rand.Reader, &x509.RevocationList{
		Number: big.NewInt(1), ThisUpdate: time.Unix(2e9, 0), NextUpdate: time.Unix(2e9+60, 0),
		RevokedCertificateEntries: []x509.RevocationListEntry{{SerialNumber: big.NewInt(5), RevocationTime: time.Unix(2e9, 0), ReasonCode: 1}},
	}, root, key)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(der)
	f.Add(crlPEM(der, der))
	for _, point := range []string{"\x30\x03\x81\x01\xff", "\x30\x03\x84\x01\xff", "\x30\x05"} { // issuingDistributionPoint: users only, indirect, cut
		list := &x509.RevocationList{Number: big.NewInt(2), ThisUpdate: time.Unix(2e9, 0), NextUpdate: time.Unix(2e9+60, 0),
			ExtraExtensions: []pkix.Extension{{Id: asn1.ObjectIdentifier{2, 5, 29, 28}, Critical: true, Value: []byte(point)}}}
		der, err := x509.CreateRevocationList(rand.Reader, list, root, key)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(der)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		fuzztest.Limit(t, len(data))
		r, err := parseRevocations(data)
		if err != nil {
			return
		}
		if len(r.lists) == 0 {
			t.Fatal("neither a list nor an error")
		}
		r.warnings([]*x509.Certificate{root}, time.Unix(2e9, 0))
		r.revoked([]*x509.Certificate{root})
	})
}

func FuzzPlanSockets(f *testing.F) {
	f.Add("https://0.0.0.0:2379 http://127.0.0.1:2380 unix://a:b")
	f.Fuzz(func(t *testing.T, text string) {
		fuzztest.Limit(t, len(text))
		urls := strings.Fields(text)
		plan, err := PlanSockets(urls)
		if err != nil {
			return
		}
		n := 0
		for _, s := range plan {
			n += len(s.URLs)
			if s.Address == "" || !s.TLS && !s.Plain {
				t.Fatalf("%q: %+v", urls, s)
			}
		}
		if n != len(urls) {
			t.Fatalf("%q: %d of %d URLs are served", urls, n, len(urls))
		}
	})
}
