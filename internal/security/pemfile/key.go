package pemfile

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rsa"
	"crypto/x509"
)

// ParsePrivateKey parses an unencrypted key in PKCS #8, PKCS #1 or SEC 1 form. It returns nil if der
// is in none of these forms.
func ParsePrivateKey(der []byte) crypto.PrivateKey {
	if key, err := x509.ParsePKCS8PrivateKey(der); err == nil {
		return key
	}
	if key, err := x509.ParsePKCS1PrivateKey(der); err == nil {
		return key
	}
	if key, err := x509.ParseECPrivateKey(der); err == nil {
		return key
	}
	return nil
}

// PublicKey parses b as a certificate, or as a public key in PKCS #1 or PKIX form.
func (b Block) PublicKey() (crypto.PublicKey, error) {
	if key, err := x509.ParsePKCS1PublicKey(b.Bytes); err == nil {
		return key, nil
	}
	if cert, err := ParseCertificate(b.Bytes); err == nil {
		return cert.PublicKey, nil
	}
	return x509.ParsePKIXPublicKey(b.Bytes)
}

// KeyType returns RSA, ECDSA or Ed25519, or "" for any other type of key.
func KeyType(key crypto.PublicKey) string {
	switch key.(type) {
	case *rsa.PublicKey:
		return "RSA"
	case *ecdsa.PublicKey:
		return "ECDSA"
	case ed25519.PublicKey:
		return "Ed25519"
	}
	return ""
}
