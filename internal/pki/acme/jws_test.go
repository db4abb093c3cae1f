package acme

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/go-jose/go-jose/v4"
)

func signedBy(t *testing.T, algorithm jose.SignatureAlgorithm, private any, payload string) *signed {
	t.Helper()
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: algorithm, Key: private}, new(jose.SignerOptions).WithHeader("kid", "a"))
	check(t, err)
	jws, err := signer.Sign([]byte(payload))
	check(t, err)
	s, err := parseMessage([]byte(jws.FullSerialize()))
	check(t, err)
	return s
}

// TestSignatures: each kind of key has one algorithm, and no part of a message can be changed.
func TestSignatures(t *testing.T) {
	t.Parallel()
	p384, err1 := ecdsa.GenerateKey(elliptic.P384(), rand.Reader)
	p521, err2 := ecdsa.GenerateKey(elliptic.P521(), rand.Reader)
	rsaKey, err3 := rsa.GenerateKey(rand.Reader, 2048)
	_, edKey, err4 := ed25519.GenerateKey(rand.Reader)
	check(t, errors.Join(err1, err2, err3, err4))
	keys := map[jose.SignatureAlgorithm]crypto.Signer{jose.ES256: newKey(t), jose.ES384: p384, jose.ES512: p521, jose.RS256: rsaKey, jose.EdDSA: edKey}
	for algorithm, private := range keys {
		text, err := jose.JSONWebKey{Key: private}.MarshalJSON()
		check(t, err)
		if _, err := parseKey(text); err == nil {
			t.Errorf("%s: a private key is accepted", algorithm)
		}
		public := jose.JSONWebKey{Key: private.Public(), KeyID: "a", Use: "sig"}
		text, err = public.MarshalJSON()
		check(t, err)
		k, err := parseKey(text)
		check(t, err)
		if want, err := public.Thumbprint(crypto.SHA256); err != nil || k.thumbprint() != encoding.EncodeToString(want) {
			t.Errorf("%s: the thumbprint of %s is not that of RFC 7638: %v", algorithm, k.text, err)
		}
		wrong := []*signed{signedBy(t, jose.HS256, []byte(k.text), "{}"), signedBy(t, jose.PS256, rsaKey, "{}")}
		for other, private := range keys {
			if other != algorithm {
				wrong = append(wrong, signedBy(t, other, private, "{}"))
			}
		}
		for _, s := range wrong {
			if err := s.verify(k); !errors.Is(err, errAlgorithm) {
				t.Errorf("%s for a key of %s: %v", s.header.Alg, algorithm, err)
			}
		}
		good := signedBy(t, algorithm, private, "{}")
		for name, edit := range map[string]func(*signed){
			"another payload": func(s *signed) { s.Payload = "W10" },
			"no payload":      func(s *signed) { s.Payload = "" },
			"another header": func(s *signed) {
				s.Protected = encoding.EncodeToString(fmt.Appendf(nil, `{"alg":%q,"kid":"b"}`, algorithm))
			},
			"no signature":       func(s *signed) { s.Signature = "" },
			"a short signature":  func(s *signed) { s.Signature = s.Signature[4:] },
			"a signature of 0":   func(s *signed) { s.Signature = strings.Repeat("A", len(s.Signature)) },
			"a further segment":  func(s *signed) { s.Signature += ".AA" },
			"a padded signature": func(s *signed) { s.Signature += "==" },
		} {
			s := *good
			if edit(&s); !errors.Is(s.verify(k), errSignature) {
				t.Errorf("%s: %s is accepted", algorithm, name)
			}
		}
		check(t, good.verify(k))
	}
}

// TestSharedSignatures: an external account binding needs HS256 and the secret.
func TestSharedSignatures(t *testing.T) {
	t.Parallel()
	secret := []byte(strings.Repeat("s", 64))
	for _, s := range []*signed{signedBy(t, jose.HS256, make([]byte, 64), "{}"), signedBy(t, jose.HS512, secret, "{}"), signedBy(t, jose.ES256, newKey(t), "{}")} {
		if s.verifyShared(secret) == nil {
			t.Errorf("%s is accepted", s.header.Alg)
		}
	}
	check(t, signedBy(t, jose.HS256, secret, "{}").verifyShared(secret))
}

// TestMalformedKeys: a key of the wrong size is refused, not padded or truncated.
func TestMalformedKeys(t *testing.T) {
	t.Parallel()
	zero, modulus := encoding.EncodeToString(make([]byte, 32)), encoding.EncodeToString([]byte(strings.Repeat("\xff", 256)))
	for _, text := range []string{
		`null`, `[]`, `{"kty":"OKP","crv":"Ed25519"}`, `{"kty":"OKP","crv":"Ed25519","x":""}`, `{"kty":"OKP","crv":"Ed25519","x":"AQID"}`,
		`{"kty":"OKP","crv":"Ed25519","x":"` + modulus + `"}`, `{"kty":"OKP","crv":"X25519","x":"` + zero + `"}`,
		`{"kty":"EC","crv":"P-256","x":"` + zero + `","y":"` + zero + `"}`,
		`{"kty":"RSA","n":"` + modulus + `","e":"AQ"}`, `{"kty":"RSA","n":"` + modulus + `","e":"AQAAAAAAAQAB"}`, `{"kty":"RSA","n":"` + modulus + `"}`,
	} {
		if k, err := parseKey([]byte(text)); err == nil {
			t.Errorf("%.60s is read as %.100s", text, k.text)
		}
	}
}
