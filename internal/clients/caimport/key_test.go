package caimport

import (
	"crypto/ecdh"
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"io"
	"testing"

	"github.com/youmark/pkcs8"
	"software.sslmate.com/src/go-pkcs12"
)

func TestOpenKeyRefusesUnusableFiles(t *testing.T) {
	t.Parallel()
	a := newAuthority()
	der := must(x509.MarshalPKCS8PrivateKey(a.Signer))
	for name, data := range map[string][]byte{
		"empty":         nil,
		"Java keystore": {0xfe, 0xed, 0xfe, 0xed, 0, 0, 0, 2},
		"truncated":     der[:len(der)-1],
		"certificate":   pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: a.Certificate.Raw}),
		"X25519 key":    must(x509.MarshalPKCS8PrivateKey(must(ecdh.X25519().GenerateKey(rand.Reader)))),
	} {
		key, _, err := openKey(data, func() (string, error) { return "word", nil })
		if key != nil || err == nil || errors.Is(err, errPassword) {
			t.Errorf("%s: got %T, %v; want an error that does not blame the password", name, key, err)
		}
	}
}

func TestOpenEncryptedKey(t *testing.T) {
	t.Parallel()
	a := newAuthority()
	der := must(pkcs8.MarshalPrivateKey(a.Signer, []byte("word"), nil))
	for name, data := range map[string][]byte{
		"PKCS #8 as DER": der,
		"PKCS #8 as PEM": pem.EncodeToMemory(&pem.Block{Type: "ENCRYPTED PRIVATE KEY", Bytes: der}),
		"PKCS #12":       must(pkcs12.Modern2023.Encode(a.Signer, a.Certificate, nil, "word")),
	} {
		prompts := 0
		if _, _, err := openKey(data, func() (string, error) { prompts++; return "wrong", nil }); !errors.Is(err, errPassword) || prompts != 1 {
			t.Errorf("%s, wrong password: got %v after %d prompts", name, err, prompts)
		}
		if _, _, err := openKey(data, func() (string, error) { return "", io.EOF }); !errors.Is(err, io.EOF) {
			t.Errorf("%s, failed prompt: got %v", name, err)
		}
		if key, _, err := openKey(data, func() (string, error) { return "word", nil }); err != nil || !a.Signer.(*ecdsa.PrivateKey).Equal(key) {
			t.Errorf("%s, correct password: got %T, %v", name, key, err)
		}
	}
}
