package certs

import (
	"bytes"
	"crypto"
	"crypto/x509"
	"math/big"
	"slices"
	"time"
)

// CheckImported validates the chain of an imported CA, which starts with the CA's own certificate.
// Unlike CheckChain, CheckImported accepts a CA certificate without keyUsage, because `openssl req
// -x509` creates CA certificates without keyUsage.
func CheckImported(now time.Time, chain []*x509.Certificate, key crypto.PublicKey) error {
	if KindOf(key) == "" {
		return ErrBadChain.WithHint("a CA key must be RSA or ECDSA; use your existing CA to sign a new intermediate CA instead (holdfast ca create NAME --mode external)")
	}
	if len(chain) > 0 && chain[0].KeyUsage == 0 {
		own := *chain[0]
		own.KeyUsage = x509.KeyUsageCertSign | x509.KeyUsageCRLSign
		chain = append([]*x509.Certificate{&own}, chain[1:]...)
	}
	if err := CheckChain(now, chain, key); err != nil {
		return err
	}
	if _, err := SubjectOf(chain[0]); err != nil {
		return err
	}
	_, err := ConstraintsOf(chain[0])
	return err
}

// SignedBy reports whether issuer signed c. SHA-1 signatures are accepted, because the function
// only identifies the issuer and makes no trust decision.
func SignedBy(c, issuer *x509.Certificate) bool {
	return (bytes.Equal(c.RawIssuer, issuer.RawSubject) || SameName(c.RawIssuer, issuer.RawSubject)) &&
		issuer.CheckSignature(c.SignatureAlgorithm, c.RawTBSCertificate, c.Signature) == nil
}

// NewRenewalRequest creates a CSR that asks the parent CA to renew a CA's certificate. The subject
// is copied byte for byte, because issued certificates identify their issuer by the encoded
// subject.
func NewRenewalRequest(src Source, key crypto.Signer, own *x509.Certificate) ([]byte, error) {
	extensions, err := requestExtensions()
	if err != nil {
		return nil, err
	}
	for _, e := range own.Extensions {
		if e.Id.Equal(extensionID(30)) {
			extensions = append(extensions, e)
		}
	}
	return x509.CreateCertificateRequest(src.Rand, &x509.CertificateRequest{RawSubject: own.RawSubject, ExtraExtensions: extensions}, key)
}

// Classify returns the profile whose usages exactly match those of an external certificate, or ""
// if there is none. It also returns the certificate's subject alternative names.
func Classify(c *x509.Certificate) (profile string, names []string) {
	names = altNames{dns: c.DNSNames, ips: c.IPAddresses, emails: c.EmailAddresses, uris: c.URIs}.all()
	if c.IsCA || len(c.UnknownExtKeyUsage) > 0 {
		return "", names
	}
	usages := slices.Sorted(slices.Values(c.ExtKeyUsage))
	for _, f := range Forms() {
		if slices.Equal(f.usages, usages) {
			return f.Name, names
		}
	}
	return "", names
}

// FitsAnchor reports whether OpenSSL would accept an anchor created for issuer as the issuer of c.
// OpenSSL rejects the anchor if c identifies its issuer by serial number.
func FitsAnchor(c, issuer *x509.Certificate) bool {
	anchor := *issuer
	anchor.SerialNumber = new(big.Int).Not(issuer.SerialNumber)
	return checkAuthorityKeyID(c, &anchor) == nil
}
