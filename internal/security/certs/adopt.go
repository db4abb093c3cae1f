package certs

import (
	"bytes"
	"crypto"
	"crypto/x509"
	"math/big"
	"slices"
	"time"
)

// CheckAdopted checks the certificates of an authority that was made elsewhere, its own first. Unlike CheckChain it takes one without keyUsage:
// `openssl req -x509` makes those, and they are in use already.
func CheckAdopted(now time.Time, chain []*x509.Certificate, key crypto.PublicKey) error {
	if KindOf(key) == "" {
		return ErrBadChain.WithHint("the key of an authority is RSA or ECDSA: keep this one as your CA, and have it certify a new authority (holdfast ca init NAME --mode external)")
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

// SignedBy reports whether issuer has signed c. SHA-1 counts: the question is where a certificate comes from, not whether to trust it.
func SignedBy(c, issuer *x509.Certificate) bool {
	return (bytes.Equal(c.RawIssuer, issuer.RawSubject) || SameName(c.RawIssuer, issuer.RawSubject)) &&
		issuer.CheckSignature(c.SignatureAlgorithm, c.RawTBSCertificate, c.Signature) == nil
}

// RequestAgain makes the request by which the CA above an authority renews its certificate. The subject keeps its bytes, since certificates name their
// issuer by them.
func RequestAgain(src Source, key crypto.Signer, own *x509.Certificate) ([]byte, error) {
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

// Classify returns the profile that has exactly the usages of a certificate from elsewhere, empty if none has, and its alternative names.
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

// FitsAnchor reports whether OpenSSL would find an anchor of issuer for c. It does not if c names the serial number of its issuer's certificate.
func FitsAnchor(c, issuer *x509.Certificate) bool {
	anchor := *issuer
	anchor.SerialNumber = new(big.Int).Not(issuer.SerialNumber)
	return identified(c, &anchor) == nil
}
