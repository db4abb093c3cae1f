package acme

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/rsa"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/go-jose/go-jose/v4"

	"holdfast.dev/holdfast/internal/security/certs"
)

// message is a JWS in the flattened JSON serialization (RFC 7515). RFC 8555 allows no other fields.
type message struct {
	Protected string `json:"protected"`
	Payload   string `json:"payload"`
	Signature string `json:"signature"`
}

// header is the protected header of a message.
type header struct {
	Alg      string          `json:"alg"`
	Nonce    string          `json:"nonce"`
	URL      string          `json:"url"`
	KID      string          `json:"kid"`
	JWK      json.RawMessage `json:"jwk"`
	Critical json.RawMessage `json:"crit"`
	Plain    json.RawMessage `json:"b64"`
}

// signed is a message that has been parsed but not yet verified.
type signed struct {
	message
	header  header
	payload []byte
}

var encoding = base64.RawURLEncoding.Strict()

// parseMessage parses a JWS without verifying its signature.
func parseMessage(data []byte) (*signed, error) {
	s := new(signed)
	dec := json.NewDecoder(bytes.NewReader(data))
	dec.DisallowUnknownFields()
	if err := dec.Decode(&s.message); err != nil {
		return nil, fmt.Errorf("the body is not a flattened JWS: %w", err)
	}
	if _, err := dec.Token(); !errors.Is(err, io.EOF) {
		return nil, errors.New("unexpected data after the JWS")
	}
	protected, err := encoding.DecodeString(s.Protected)
	if err == nil {
		err = json.Unmarshal(protected, &s.header)
	}
	if err != nil {
		return nil, fmt.Errorf("invalid protected header: %w", err)
	}
	if s.payload, err = encoding.DecodeString(s.Payload); err != nil {
		return nil, fmt.Errorf("invalid payload: %w", err)
	}
	switch {
	case s.header.Critical != nil || s.header.Plain != nil:
		return nil, errors.New("JWS extensions (crit, b64) are not supported")
	case (s.header.KID == "") == (s.header.JWK == nil):
		return nil, errors.New("the protected header must contain exactly one of kid and jwk")
	}
	return s, nil
}

// key is an account's public key.
type key struct {
	public crypto.PublicKey
	text   string // canonical JWK, as defined by RFC 7638
}

// thumbprint returns the JWK thumbprint of the key (RFC 7638).
func (k *key) thumbprint() string {
	sum := sha256.Sum256([]byte(k.text))
	return encoding.EncodeToString(sum[:])
}

// parseKey parses a public JWK.
func parseKey(data []byte) (*key, error) {
	var j jose.JSONWebKey
	if err := j.UnmarshalJSON(data); err != nil {
		return nil, fmt.Errorf("the key is not a JWK of type EC, RSA or OKP: %w", err)
	}
	if !j.IsPublic() {
		return nil, errors.New("the JWK contains a private key, which must be considered compromised; generate a new key")
	}
	if err := certs.CheckKey(j.Key); err != nil {
		return nil, err
	}
	// RFC 7638 includes only the required fields, in this order.
	var required struct {
		Crv string `json:"crv,omitempty"`
		E   string `json:"e,omitempty"`
		Kty string `json:"kty"`
		N   string `json:"n,omitempty"`
		X   string `json:"x,omitempty"`
		Y   string `json:"y,omitempty"`
	}
	text, err := jose.JSONWebKey{Key: j.Key}.MarshalJSON()
	if err == nil {
		err = json.Unmarshal(text, &required)
	}
	if err == nil {
		text, err = json.Marshal(required)
	}
	return &key{public: j.Key, text: string(text)}, err
}

// algorithm returns the only signature algorithm that is accepted for the key.
func (k *key) algorithm() jose.SignatureAlgorithm {
	switch public := k.public.(type) {
	case *ecdsa.PublicKey:
		return map[int]jose.SignatureAlgorithm{256: jose.ES256, 384: jose.ES384, 521: jose.ES512}[public.Curve.Params().BitSize]
	case *rsa.PublicKey:
		return jose.RS256
	}
	return jose.EdDSA
}

// algorithms returns the algorithms that verify accepts, for use in badSignatureAlgorithm errors.
func algorithms() []string { return []string{"ES256", "ES384", "ES512", "RS256", "EdDSA"} }

var (
	errAlgorithm = errors.New("the signature algorithm does not match the key")
	errSignature = errors.New("invalid signature: the request was signed with a different key or was modified")
)

// verify checks the signature of s.
func (s *signed) verify(k *key) error {
	if s.header.Alg != string(k.algorithm()) {
		return errAlgorithm
	}
	return s.verifyWith(k.algorithm(), k.public)
}

// verifyShared verifies a message that is authenticated with a shared secret (HS256), as used for
// external account binding.
func (s *signed) verifyShared(secret []byte) error {
	if s.header.Alg != string(jose.HS256) {
		return errors.New("the JWS must use HS256")
	}
	return s.verifyWith(jose.HS256, secret)
}

func (s *signed) verifyWith(algorithm jose.SignatureAlgorithm, key any) error {
	parsed, err := jose.ParseSignedCompact(s.Protected+"."+s.Payload+"."+s.Signature, []jose.SignatureAlgorithm{algorithm})
	if err == nil {
		_, err = parsed.Verify(key)
	}
	if err != nil {
		return errSignature
	}
	return nil
}
