package certs

import (
	"crypto"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"

	"holdfast.dev/holdfast/internal/security/pemfile"
	"holdfast.dev/holdfast/internal/security/policy"
)

// ErrPEM is returned for PEM input that does not have the expected content.
var ErrPEM = errors.New("bad PEM")

// EncodeCertificates returns certs as PEM, in their order.
func EncodeCertificates(certs ...*x509.Certificate) []byte {
	var b []byte
	for _, c := range certs {
		b = append(b, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw})...)
	}
	return b
}

// ParseCertificates reads every certificate of a PEM bundle, or one in DER. It ignores text between blocks, and private keys. Blocks of
// another kind are errors, and so are unreadable ones.
func ParseCertificates(data []byte) ([]*x509.Certificate, error) {
	certs, err := pemfile.Certificates(data, pemfile.PrivateKey|pemfile.Parameters)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrPEM, err)
	}
	return certs, nil
}

// EncodeKey returns key as PKCS #8 PEM. The result is a secret.
func EncodeKey(key crypto.Signer) ([]byte, error) {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, fmt.Errorf("encode private key: %w", err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), nil
}

// ParseKey reads one PKCS #8 key.
func ParseKey(data []byte) (crypto.Signer, error) {
	block, err := pemfile.FindOne(data, pemfile.PrivateKey, pemfile.Parameters)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrPEM, err)
	}
	key, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	if err != nil {
		return nil, fmt.Errorf("read private key: %w", err)
	}
	signer, ok := key.(crypto.Signer)
	if !ok {
		return nil, fmt.Errorf("%w: the key cannot sign", ErrPEM)
	}
	return signer, nil
}

// RootDigest returns the fingerprint of a root in join tokens: SHA-256 of its DER.
func RootDigest(root *x509.Certificate) [sha256.Size]byte { return sha256.Sum256(root.Raw) }

// KeyDigest returns the Issuer of a policy.Certificate: hex SHA-256 of the issuer's SubjectPublicKeyInfo.
func KeyDigest(issuer *x509.Certificate) string {
	sum := sha256.Sum256(issuer.RawSubjectPublicKeyInfo)
	return hex.EncodeToString(sum[:])
}

// Name names cert by the key that signed it and its serial number.
func Name(cert, issuer *x509.Certificate) policy.Certificate {
	return policy.Certificate{Issuer: KeyDigest(issuer), Serial: cert.SerialNumber.Text(16)}
}
