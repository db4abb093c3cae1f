package caimport

import (
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"math/big"
	"testing"
	"time"
)

func TestParseCRL(t *testing.T) {
	t.Parallel()
	a, now := newAuthority(), testSource().Now
	sign := func(entry x509.RevocationListEntry, extensions ...pkix.Extension) []byte {
		entry.RevocationTime = now
		return must(x509.CreateRevocationList(rand.Reader, &x509.RevocationList{
			Number: big.NewInt(7), ThisUpdate: now, NextUpdate: now.Add(time.Hour),
			RevokedCertificateEntries: []x509.RevocationListEntry{entry}, ExtraExtensions: extensions,
		}, a.Certificate, a.Signer))
	}
	certificateIssuer := pkix.Extension{Id: asn1.ObjectIdentifier{2, 5, 29, 29}, Value: []byte{0x30, 0}}
	deltaIndicator := pkix.Extension{Id: asn1.ObjectIdentifier{2, 5, 29, 27}, Value: must(asn1.Marshal(6))}
	entry := x509.RevocationListEntry{SerialNumber: big.NewInt(5), ReasonCode: 1}
	full := sign(entry)

	for name, der := range map[string][]byte{
		"truncated":       full[:len(full)-1],
		"indirect":        sign(x509.RevocationListEntry{SerialNumber: big.NewInt(5), ExtraExtensions: []pkix.Extension{certificateIssuer}}),
		"negative serial": sign(x509.RevocationListEntry{SerialNumber: big.NewInt(-5)}),
		"21-byte serial":  sign(x509.RevocationListEntry{SerialNumber: new(big.Int).Lsh(big.NewInt(1), 160)}),
	} {
		if l, err := parseCRL(der, a.Certificate); l != nil || err == nil {
			t.Errorf("%s: got %+v, %v; want an error", name, l, err)
		}
	}
	for partial, der := range map[bool][]byte{false: full, true: sign(entry, deltaIndicator)} {
		l := must(parseCRL(der, a.Certificate))
		if l.partial != partial || l.number.Int64() != 7 || len(l.entries) != 1 || l.entries[0].Serial.Int64() != 5 || l.entries[0].Reason != 1 {
			t.Errorf("got %+v, want CRL 7 with partial=%v and serial 5 revoked for reason 1", l, partial)
		}
	}
}
