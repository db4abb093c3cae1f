package certs

import (
	"bytes"
	"crypto/x509"
	"math/big"
	"testing"
	"time"
)

// TestCapped: lists are dated back, and a certificate that was revoked since has the list's time, not a later one.
func TestCapped(t *testing.T) {
	t.Parallel()
	before, after := now().Add(-time.Minute), time.Date(2051, 1, 1, 0, 0, 0, 0, time.UTC) // from 2050 on a time is longer
	der, err := SignCRL(source(), named(t, "/CN=x"), big.NewInt(1), now().Add(day), []Revocation{{Serial: big.NewInt(1), At: before}, {Serial: big.NewInt(2), At: after, Reason: 1}})
	if err != nil {
		t.Fatal(err)
	}
	list, err := x509.ParseRevocationList(der)
	if err != nil {
		t.Fatal(err)
	}
	if e := list.RevokedCertificateEntries; !e[0].RevocationTime.Equal(before) || !e[1].RevocationTime.Equal(list.ThisUpdate) || e[1].ReasonCode != 1 {
		t.Errorf("%+v", e)
	}
}

// SignCRL returns a DER-encoded CRL signed by the given CA.
func SignCRL(src Source, by Authority, number *big.Int, next time.Time, revoked []Revocation) ([]byte, error) {
	l := List{Issuer: by.Certificate, Number: number, This: src.Now, Next: next, Capped: true, Anonymous: by.Certificate != nil && len(by.Certificate.SubjectKeyId) == 0}
	lines := EntriesOf(revoked)
	s, err := l.Sign(src.Rand, by.Signer, lines)
	if err != nil {
		return nil, err
	}
	var b bytes.Buffer
	if err := l.Write(&b, s, lines); err != nil {
		return nil, err
	}
	return b.Bytes(), nil
}
