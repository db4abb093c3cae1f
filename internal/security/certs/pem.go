package certs

import (
	"crypto"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"

	"holdfast.dev/holdfast/internal/security/pemfile"
	"holdfast.dev/holdfast/internal/security/policy"
)

// ErrPEM is returned for PEM input that does not have the expected content.
var ErrPEM = errors.New("invalid PEM data")

// EncodeCertificates returns certs as PEM, in order.
func EncodeCertificates(certs ...*x509.Certificate) []byte {
	// Every response to a CSR contains several certificates, and encoding/pem allocates several
	// buffers for each certificate.
	const begin, end, lineBytes = "-----BEGIN CERTIFICATE-----\n", "-----END CERTIFICATE-----\n", 48
	size := 0
	for _, c := range certs {
		size += len(begin) + base64.StdEncoding.EncodedLen(len(c.Raw)) + len(c.Raw)/lineBytes + 1 + len(end)
	}
	b := slices.Grow([]byte(nil), size)
	for _, c := range certs {
		b = append(b, begin...)
		for line := range slices.Chunk(c.Raw, lineBytes) {
			b = append(base64.StdEncoding.AppendEncode(b, line), '\n')
		}
		b = append(b, end...)
	}
	return b
}

// ParseCertificates parses all certificates in a PEM bundle, or a single DER certificate. It
// ignores private keys and text between blocks. Any other kind of block, or a malformed block, is
// an error.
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
		return nil, fmt.Errorf("failed to encode the private key: %w", err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), nil
}

// ParseKey parses a single PKCS #8 key.
func ParseKey(data []byte) (crypto.Signer, error) {
	block, err := pemfile.FindOne(data, pemfile.PrivateKey, pemfile.Parameters)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrPEM, err)
	}
	key, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	if err != nil {
		return nil, fmt.Errorf("failed to parse the private key: %w", err)
	}
	signer, ok := key.(crypto.Signer)
	if !ok {
		return nil, fmt.Errorf("%w: the key is not a signing key", ErrPEM)
	}
	return signer, nil
}

// RootDigest returns the root fingerprint used in join tokens, which is the SHA-256 hash of the DER
// certificate.
func RootDigest(root *x509.Certificate) [sha256.Size]byte { return sha256.Sum256(root.Raw) }

// KeyDigest returns the hex SHA-256 hash of the issuer's SubjectPublicKeyInfo, as used in
// policy.Certificate.Issuer.
func KeyDigest(issuer *x509.Certificate) string {
	sum := sha256.Sum256(issuer.RawSubjectPublicKeyInfo)
	return hex.EncodeToString(sum[:])
}

// Name returns the identifier of cert, which consists of its issuer's key digest and its serial
// number.
func Name(cert, issuer *x509.Certificate) policy.Certificate {
	return policy.Certificate{Issuer: KeyDigest(issuer), Serial: cert.SerialNumber.Text(16)}
}
