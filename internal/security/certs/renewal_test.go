package certs

import (
	"crypto"
	"crypto/ed25519"
	"crypto/rand"
	"errors"
	"testing"
	"time"
)

// TestRenewalProof: each kind of key proves that it is there, for one request, one nonce and one certificate.
func TestRenewalProof(t *testing.T) {
	t.Parallel()
	src := Source{Now: time.Now(), Rand: rand.Reader}
	for _, kind := range []string{"p256", "p384", "p521", "rsa2048", "ed25519"} {
		var key crypto.Signer
		var err error
		if kind == "ed25519" {
			_, key, err = ed25519.GenerateKey(rand.Reader)
		} else {
			key, err = GenerateKeyOf(src, kind)
		}
		if err != nil {
			t.Fatal(err)
		}
		cert, err := NewSelfSigned(src, key, DN{{fieldCommon, "x"}}, time.Hour, Constraints{})
		if err != nil {
			t.Fatal(err)
		}
		again, err := NewSelfSigned(src, key, DN{{fieldCommon, "x"}}, time.Hour, Constraints{})
		if err != nil {
			t.Fatal(err)
		}
		proof, err := SignRenewal(rand.Reader, key, cert, []byte("request"), []byte("nonce"))
		if err != nil {
			t.Fatal(err)
		}
		if err := CheckRenewal(cert, []byte("request"), []byte("nonce"), proof); err != nil {
			t.Errorf("%s: %v", kind, err)
		}
		for what, err := range map[string]error{
			"another request":     CheckRenewal(cert, []byte("Request"), []byte("nonce"), proof),
			"another nonce":       CheckRenewal(cert, []byte("request"), []byte("nonces"), proof),
			"another certificate": CheckRenewal(again, []byte("request"), []byte("nonce"), proof),
			"no proof":            CheckRenewal(cert, []byte("request"), []byte("nonce"), nil),
		} {
			if !errors.Is(err, ErrNoProof) {
				t.Errorf("%s, %s: %v", kind, what, err)
			}
		}
	}
}
