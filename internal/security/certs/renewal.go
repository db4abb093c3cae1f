package certs

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
)

// DefaultRenewGrace is the default time after expiry during which a certificate can still be
// renewed. The default lets a host that was offline for a year recover automatically.
const DefaultRenewGrace = 400 * day

// ErrNoProof is returned for a renewal that was not signed by the holder of the current
// certificate.
var ErrNoProof = fault.New(fault.Denied, "the renewal is not signed with the key of the current certificate")

// renewalContext is the prefix of the message signed for a renewal. As in TLS 1.3, the prefix
// starts with 64 spaces, so that a handshake signature can never be used as a renewal signature, or
// vice versa.
var renewalContext = []byte(strings.Repeat(" ", 64) + "Holdfast certificate renewal v1\x00")

// renewalText returns the message that a certificate's holder signs to renew it.
func renewalText(cert *x509.Certificate, csr, nonce []byte) []byte {
	text := bytes.Clone(renewalContext)
	for _, part := range [][]byte{cert.Raw, csr, nonce} {
		sum := sha256.Sum256(part)
		text = append(text, sum[:]...)
	}
	return text
}

// SignRenewal returns a signature proving that the sender of a renewal holds the key of the current
// certificate. csr is the new CSR in DER. nonce comes from the member that receives the renewal.
func SignRenewal(rand io.Reader, key crypto.Signer, cert *x509.Certificate, csr, nonce []byte) ([]byte, error) {
	text := renewalText(cert, csr, nonce)
	if _, ok := key.Public().(ed25519.PublicKey); ok {
		return key.Sign(rand, text, crypto.Hash(0))
	}
	sum := sha256.Sum256(text)
	return key.Sign(rand, sum[:], crypto.SHA256)
}

// CheckRenewal returns an error unless proof was created by SignRenewal with the key of cert.
func CheckRenewal(cert *x509.Certificate, csr, nonce, proof []byte) error {
	if err := CheckKey(cert.PublicKey); err != nil {
		return err
	}
	alg := x509.SHA256WithRSA
	switch cert.PublicKey.(type) {
	case *rsa.PublicKey:
	case *ecdsa.PublicKey:
		alg = x509.ECDSAWithSHA256
	case ed25519.PublicKey:
		alg = x509.PureEd25519
	}
	if err := cert.CheckSignature(alg, renewalText(cert, csr, nonce), proof); err != nil {
		return ErrNoProof.WithHint("the certificate and key do not match, or the request was modified in transit")
	}
	return nil
}

// Renewal returns the order for a certificate that replaces old. The order has the same names and
// lifetime, as far as the current policy allows. Only the key is taken from the CSR. A CSR that
// asks for other names is rejected.
func (p *Policy) Renewal(old *x509.Certificate, csr *x509.CertificateRequest, form Form, crlURLs []string) (Order, error) {
	p = p.For(form.Name)
	had := altNames{dns: old.DNSNames, ips: old.IPAddresses, emails: old.EmailAddresses, uris: old.URIs}.all()
	for _, name := range (altNames{dns: csr.DNSNames, ips: csr.IPAddresses, emails: csr.EmailAddresses, uris: csr.URIs}).all() {
		if !slices.Contains(had, name) {
			return Order{}, ErrPolicy.WithHint("a renewal cannot add names, and %q is not in the current certificate; ask an admin to issue a new certificate (holdfast cert issue)", name)
		}
	}
	requested, err := parseRawDN(csr.RawSubject)
	if err != nil {
		return Order{}, err
	}
	has, err := parseRawDN(old.RawSubject)
	if err != nil {
		return Order{}, err
	}
	if !sameSubject(requested, has, p.Subject) {
		return Order{}, ErrPolicy.WithHint("a renewal cannot change the subject, but the CSR has a different subject; ask an admin to issue a new certificate (holdfast cert issue)")
	}
	request := &x509.CertificateRequest{
		PublicKey: csr.PublicKey, PublicKeyAlgorithm: csr.PublicKeyAlgorithm, SignatureAlgorithm: csr.SignatureAlgorithm, RawSubject: old.RawSubject,
		DNSNames: old.DNSNames, IPAddresses: old.IPAddresses, EmailAddresses: old.EmailAddresses, URIs: old.URIs,
	}
	life := min(old.NotAfter.Sub(old.NotBefore)-longBackdate, time.Duration(p.MaxLife))
	if life <= 0 { // the CA was less than an hour old, so the certificate was not fully backdated
		life = time.Duration(p.Life)
	}
	order := Order{Form: form, Request: request, Life: life, CRLURLs: crlURLs}
	if serials := has.Get(fieldSerial); len(serials) > 0 {
		order.Device = serials[0]
	}
	return order, nil
}

// sameSubject reports whether a renewal requests only the subject that its certificate already has.
// Devices resend their original CSR, so fields that were removed or added at initial issuance are
// ignored.
func sameSubject(requested, has DN, rules map[string]Rule) bool {
	return !slices.ContainsFunc(requested, func(f DNField) bool {
		omitted := rules[f.Name] == "" && len(has.Get(f.Name)) == 0
		return !omitted && !slices.Contains(has, f)
	})
}

// IssuedAt returns the time at which a named CA issued cert, correcting for backdating.
func IssuedAt(cert *x509.Certificate) time.Time {
	if at := cert.NotBefore.Add(longBackdate); at.Before(cert.NotAfter) {
		return at
	}
	return cert.NotBefore
}

// CheckRenewable returns an error if cert is not yet valid or expired too long ago to be renewed.
func (p *Policy) CheckRenewable(cert *x509.Certificate, now time.Time) error {
	switch grace := p.renewGrace(); {
	case now.Before(cert.NotBefore):
		return ErrPolicy.WithHint("the certificate is not valid before %s, but the member's clock shows %s: check the clocks of the members", cert.NotBefore.UTC().Format(time.RFC3339), now.UTC().Format(time.RFC3339))
	case !now.After(p.RenewableUntil(cert.NotAfter)):
		return nil
	case grace == 0:
		return ErrPolicy.WithHint("the certificate expired at %s, and this CA does not renew expired certificates: ask an admin to issue a new certificate (holdfast cert issue)", cert.NotAfter.UTC().Format(time.RFC3339))
	default:
		return ErrPolicy.WithHint("the certificate expired at %s, and this CA renews a certificate for at most %s after expiry: ask an admin to issue a new certificate (holdfast cert issue)", cert.NotAfter.UTC().Format(time.RFC3339), Duration(grace))
	}
}

// RenewableUntil returns the renewal deadline for a certificate that expires at notAfter.
func (p *Policy) RenewableUntil(notAfter time.Time) time.Time { return notAfter.Add(p.renewGrace()) }

func (p *Policy) renewGrace() time.Duration {
	if p.RenewGrace == nil {
		return DefaultRenewGrace
	}
	return time.Duration(*p.RenewGrace)
}

// RenewGraceText returns a human-readable description of the renewal grace period.
func (p *Policy) RenewGraceText() string {
	if p.renewGrace() == 0 {
		return "only before they expire"
	}
	return fmt.Sprintf("until %s after they expire", Duration(p.renewGrace()))
}
