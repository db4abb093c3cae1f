package certs

import (
	"bytes"
	"crypto"
	"crypto/ed25519"
	"crypto/x509"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/testca"
)

// TestSubjectKeyID compares the identifier with the identifier that crypto/x509 gives to a CA.
func TestSubjectKeyID(t *testing.T) {
	t.Parallel()
	keys := []crypto.Signer{ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))}
	for _, kind := range []string{"p256", "p384", "p521"} {
		k, err := GenerateKeyOf(source(), kind)
		if err != nil {
			t.Fatal(err)
		}
		keys = append(keys, k)
	}
	for _, k := range keys {
		want := testca.Sign(t, &x509.Certificate{IsCA: true, BasicConstraintsValid: true}, k, nil).Cert
		if got, err := subjectKeyID(k.Public()); err != nil || !bytes.Equal(got, want.SubjectKeyId) {
			t.Errorf("%T: got %x (%v), want %x", k, got, err, want.SubjectKeyId)
		}
	}
}
