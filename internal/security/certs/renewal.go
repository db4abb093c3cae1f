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

// DefaultRenewGrace is how long after its end a certificate can still be renewed, if the policy does not say: a host that was off for a year
// comes back by itself.
const DefaultRenewGrace = 400 * day

// ErrNoProof is returned for a renewal that the holder of the present certificate has not signed.
var ErrNoProof = fault.New(fault.Denied, "the renewal is not signed with the key of the present certificate")

// renewalContext begins what is signed for a renewal. As in TLS 1.3, 64 spaces come first: so no signature that the key makes in a
// handshake can pass for one under a renewal, nor the other way round.
var renewalContext = []byte(strings.Repeat(" ", 64) + "Holdfast certificate renewal v1\x00")

// renewalText returns what the holder of a certificate signs to renew it.
func renewalText(cert *x509.Certificate, csr, nonce []byte) []byte {
	text := bytes.Clone(renewalContext)
	for _, part := range [][]byte{cert.Raw, csr, nonce} {
		sum := sha256.Sum256(part)
		text = append(text, sum[:]...)
	}
	return text
}

// SignRenewal proves that the sender of a renewal has the key of the present certificate. csr is the new request, DER; nonce is from the
// member that gets the renewal.
func SignRenewal(rand io.Reader, key crypto.Signer, cert *x509.Certificate, csr, nonce []byte) ([]byte, error) {
	text := renewalText(cert, csr, nonce)
	if _, ok := key.Public().(ed25519.PublicKey); ok {
		return key.Sign(rand, text, crypto.Hash(0))
	}
	sum := sha256.Sum256(text)
	return key.Sign(rand, sum[:], crypto.SHA256)
}

// CheckRenewal returns an error unless proof is a signature of SignRenewal with the key of cert.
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
		return ErrNoProof.WithHint("certificate and key do not belong together, or the request was changed on its way")
	}
	return nil
}

// Renewal returns the order for a certificate that replaces old: with its names and for as long, as far as the policy allows that today. Only
// the key comes from the request. A request that asks for other names is refused.
func (p *Policy) Renewal(old *x509.Certificate, csr *x509.CertificateRequest, form Form, crlURLs []string) (Order, error) {
	p = p.For(form.Name)
	had := altNames{dns: old.DNSNames, ips: old.IPAddresses, emails: old.EmailAddresses, uris: old.URIs}.all()
	for _, name := range (altNames{dns: csr.DNSNames, ips: csr.IPAddresses, emails: csr.EmailAddresses, uris: csr.URIs}).all() {
		if !slices.Contains(had, name) {
			return Order{}, ErrPolicy.WithHint("a renewal keeps the names of the certificate, and %q is not among them: an admin can issue another certificate (holdfast ca issue)", name)
		}
	}
	asked, err := parseRawDN(csr.RawSubject)
	if err != nil {
		return Order{}, err
	}
	has, err := parseRawDN(old.RawSubject)
	if err != nil {
		return Order{}, err
	}
	if !sameSubject(asked, has, p.Subject) {
		return Order{}, ErrPolicy.WithHint("a renewal keeps the subject of the certificate, and the request has another one: an admin can issue another certificate (holdfast ca issue)")
	}
	request := &x509.CertificateRequest{
		PublicKey: csr.PublicKey, PublicKeyAlgorithm: csr.PublicKeyAlgorithm, SignatureAlgorithm: csr.SignatureAlgorithm, RawSubject: old.RawSubject,
		DNSNames: old.DNSNames, IPAddresses: old.IPAddresses, EmailAddresses: old.EmailAddresses, URIs: old.URIs,
	}
	life := min(old.NotAfter.Sub(old.NotBefore)-longBackdate, time.Duration(p.MaxLife))
	if life <= 0 { // the authority is younger than the backdated hour, so the certificate began with it
		life = time.Duration(p.Life)
	}
	order := Order{Form: form, Request: request, Life: life, CRLURLs: crlURLs}
	if serials := has.Get(fieldSerial); len(serials) > 0 {
		order.serial = serials[0]
	}
	return order, nil
}

// sameSubject reports whether a renewal asks for nothing but the subject that its certificate has.
// Devices repeat their first request, with the fields that were left out or filled in then.
func sameSubject(asked, has DN, rules map[string]Rule) bool {
	return !slices.ContainsFunc(asked, func(f DNField) bool {
		leftOut := rules[f.Name] == "" && len(has.Get(f.Name)) == 0
		return !leftOut && !slices.Contains(has, f)
	})
}

// IssuedAt returns when a named CA has issued a certificate, which is backdated.
func IssuedAt(cert *x509.Certificate) time.Time {
	if at := cert.NotBefore.Add(longBackdate); at.Before(cert.NotAfter) {
		return at
	}
	return cert.NotBefore
}

// CheckRenewable returns an error if a certificate ended too long ago to be renewed, or has not begun yet.
func (p *Policy) CheckRenewable(cert *x509.Certificate, now time.Time) error {
	switch grace := p.renewGrace(); {
	case now.Before(cert.NotBefore):
		return ErrPolicy.WithHint("the certificate begins only at %s, and the member's clock says %s: compare the clocks of the members", cert.NotBefore.UTC().Format(time.RFC3339), now.UTC().Format(time.RFC3339))
	case !now.After(p.RenewableUntil(cert.NotAfter)):
		return nil
	case grace == 0:
		return ErrPolicy.WithHint("the certificate ended at %s, and this authority renews none that has ended: an admin can issue a new one (holdfast ca issue)", cert.NotAfter.UTC().Format(time.RFC3339))
	default:
		return ErrPolicy.WithHint("the certificate ended at %s, and this authority renews a certificate for at most %s after its end: an admin can issue a new one (holdfast ca issue)", cert.NotAfter.UTC().Format(time.RFC3339), Duration(grace))
	}
}

// RenewableUntil returns until when a certificate that ends at notAfter can be renewed.
func (p *Policy) RenewableUntil(notAfter time.Time) time.Time { return notAfter.Add(p.renewGrace()) }

func (p *Policy) renewGrace() time.Duration {
	if p.RenewGrace == nil {
		return DefaultRenewGrace
	}
	return time.Duration(*p.RenewGrace)
}

// RenewGraceText returns how long after its end a certificate can be renewed, for people.
func (p *Policy) RenewGraceText() string {
	if p.renewGrace() == 0 {
		return "only before their end"
	}
	return fmt.Sprintf("until %s after their end", Duration(p.renewGrace()))
}
