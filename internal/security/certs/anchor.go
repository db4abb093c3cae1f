package certs

import (
	"bytes"
	"crypto"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"

	"holdfast.dev/holdfast/internal/security/pemfile"
)

// NewAnchor creates a self-signed trust anchor for an intermediate CA, with the CA's name, key,
// constraints and validity period. Clients that trust the anchor accept only certificates issued by
// that CA. The anchor is also accepted by clients that require a self-signed root, such as OpenSSL.
func NewAnchor(src Source, own *x509.Certificate, key crypto.Signer) (*x509.Certificate, error) {
	return newAnchor(src, own, key, 0)
}

func newAnchor(src Source, own *x509.Certificate, key crypto.Signer, pathLen int) (*x509.Certificate, error) {
	serial, err := NewSerial(src.Rand)
	if err != nil {
		return nil, err
	}
	t := &x509.Certificate{
		SerialNumber: serial, RawSubject: own.RawSubject, NotBefore: own.NotBefore, NotAfter: own.NotAfter, SubjectKeyId: own.SubjectKeyId, AuthorityKeyId: own.SubjectKeyId,
		KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign, IsCA: true, BasicConstraintsValid: true, MaxPathLen: pathLen, MaxPathLenZero: pathLen == 0,
	}
	for _, e := range own.Extensions {
		if e.Id.Equal(extensionID(30)) || e.Id.Equal(extensionID(37)) { // name constraints, extended key usages
			t.ExtraExtensions = append(t.ExtraExtensions, pkix.Extension{Id: e.Id, Critical: e.Critical, Value: e.Value})
		}
	}
	if t.SignatureAlgorithm, err = algorithm(key.Public(), 0); err != nil {
		return nil, err
	}
	der, err := x509.CreateCertificate(src.Rand, t, t, key.Public(), key)
	if err != nil {
		return nil, fmt.Errorf("failed to sign the certificate: %w", err)
	}
	return pemfile.ParseCertificate(der)
}

// AnchorMatches reports whether anchor corresponds to own, the CA's current certificate.
func AnchorMatches(anchor, own *x509.Certificate) bool {
	limits := func(c *x509.Certificate) (value []byte) {
		for _, e := range c.Extensions {
			if e.Id.Equal(extensionID(30)) {
				value = e.Value
			}
		}
		return value
	}
	return bytes.Equal(limits(anchor), limits(own)) && bytes.Equal(anchor.RawSubject, own.RawSubject) && bytes.Equal(anchor.RawSubjectPublicKeyInfo, own.RawSubjectPublicKeyInfo) &&
		anchor.NotAfter.Equal(own.NotAfter) && (len(own.SubjectKeyId) == 0 || bytes.Equal(anchor.SubjectKeyId, own.SubjectKeyId))
}
