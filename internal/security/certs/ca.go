// Package certs makes certificates, revocation lists and join tokens: pure functions over a crypto.Signer.
//
// Job: the content of every certificate that Holdfast issues (roots, one issuer per role, named authorities, leaves by profile or
// form), policies and the check of a signing request against them, revocation lists, the text forms of PEM, names and URIs, and join
// tokens. Not its job: keeping keys, rights and the record of what was issued (authority), verifying presented certificates (authn).
//
// Invariants: this package has no clock, randomness, goroutine or file of its own; a Source gives the time and the random bytes. The
// profile, the policy and the caller decide what a certificate says. From a signing request only its public key is used and, for named
// authorities, the subject and names that the policy allows. No policy allows a weak key, a request signed with a broken hash, or a CA.
// Each issuer serves one role, and its own key usages make certificates for another role invalid: no client accepts a server certificate
// from a client issuer. Authorities that issue leaves have path length 0. No certificate is valid for longer than its issuer.
package certs

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"errors"
	"fmt"
	"io"
	"math/big"
	"time"

	"holdfast.dev/holdfast/internal/security/policy"
)

// Backdate is how far before now a certificate becomes valid, for hosts whose clock is behind.
const Backdate = 5 * time.Minute

// Source gives the time and the randomness for one call.
type Source struct {
	Now  time.Time // the instant of issue
	Rand io.Reader // cryptographic randomness; crypto/rand.Reader outside tests
}

// Authority is a certificate that may sign, with its key.
type Authority struct {
	Certificate *x509.Certificate
	Signer      crypto.Signer
	Role        policy.Role         // the role that an issuer's certificates give; RoleNone for a root
	Above       []*x509.Certificate // the certificates above it, as far as they are known; their constraints apply
	Paths       *Paths              // what is known of exactly these certificates; may be nil
}

// ErrAuthority is returned when an Authority may not sign the requested certificate.
var ErrAuthority = errors.New("this authority may not sign that")

// GenerateKey makes a fresh ECDSA P-256 key.
func GenerateKey(rand io.Reader) (*ecdsa.PrivateKey, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand)
	if err != nil {
		return nil, fmt.Errorf("make a P-256 key: %w", err)
	}
	return key, nil
}

// Fits reports whether key is the key of a certificate.
func Fits(key crypto.Signer, cert *x509.Certificate) bool {
	public, ok := key.Public().(interface{ Equal(crypto.PublicKey) bool })
	return ok && public.Equal(cert.PublicKey)
}

// NewSerial returns a random serial number: 17 octets, of which the first is 1 and the others are random. So it is positive, never
// zero, and always has the same length (RFC 5280 section 4.1.2.2 allows 20 octets).
func NewSerial(rand io.Reader) (*big.Int, error) {
	b := [17]byte{1}
	if _, err := io.ReadFull(rand, b[1:]); err != nil {
		return nil, fmt.Errorf("read randomness for a serial number: %w", err)
	}
	return new(big.Int).SetBytes(b[:]), nil
}

// NewRoot makes the self-signed root certificate of a cluster for key.
func NewRoot(src Source, key crypto.Signer, cluster uint64, life time.Duration) (*x509.Certificate, error) {
	t := &x509.Certificate{
		Subject:     pkix.Name{Organization: []string{"Holdfast"}, CommonName: fmt.Sprintf("Holdfast root %016x", cluster)},
		NotAfter:    src.Now.Add(life),
		KeyUsage:    x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
		IsCA:        true,
		MaxPathLen:  1,
		ExtKeyUsage: nil,
	}
	return sign(src, t, t, key.Public(), key)
}

// NewIssuer makes the certificate of the issuer for role (Member, Agent, Client, Admin or KMS), signed by root.
func NewIssuer(src Source, root Authority, role policy.Role, key crypto.PublicKey, life time.Duration) (*x509.Certificate, error) {
	name, usages := issuerShape(role)
	if name == "" || root.Certificate == nil || !root.Certificate.IsCA || root.Role != policy.RoleNone || root.Certificate.MaxPathLen < 1 {
		return nil, fmt.Errorf("issuer for role %d: %w", role, ErrAuthority)
	}
	t := &x509.Certificate{
		Subject:        pkix.Name{Organization: []string{"Holdfast"}, CommonName: "Holdfast " + name + " issuer " + rootName(root.Certificate)},
		NotAfter:       src.Now.Add(life),
		KeyUsage:       x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
		ExtKeyUsage:    usages,
		IsCA:           true,
		MaxPathLenZero: true,
	}
	return sign(src, t, root.Certificate, key, root.Signer)
}

// NewLink certifies the key of next, an issuer of members, by the issuer of members that it follows. Only members read it: to everybody else
// the path is too long. It lives as long as next, because a member may come back after the end of the issuer that it knows.
func NewLink(src Source, by Authority, next *x509.Certificate) (*x509.Certificate, error) {
	if by.Role != policy.RoleMember {
		return nil, ErrAuthority
	}
	_, usages := issuerShape(by.Role)
	t := &x509.Certificate{
		Subject: next.Subject, NotAfter: next.NotAfter, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign, ExtKeyUsage: usages, IsCA: true, MaxPathLenZero: true,
	}
	parent := *by.Certificate // sign ends nothing after its issuer
	parent.NotAfter = next.NotAfter
	return sign(src, t, &parent, next.PublicKey, by.Signer)
}

// issuerShape returns an issuer's name and the only extended key usages that its certificates can have. Only the member issuer makes
// server certificates, so a client that trusts the root and requires serverAuth can connect only to members.
func issuerShape(role policy.Role) (string, []x509.ExtKeyUsage) {
	switch role {
	case policy.RoleMember:
		return "member", []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}
	case policy.RoleAgent:
		return "agent", []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
	case policy.RoleClient:
		return "client", []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
	case policy.RoleAdmin:
		return "admin", []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
	case policy.RoleKMS:
		return "kms", []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
	case policy.RoleNone:
	}
	return "", nil
}

// rootName returns the last word of the root's common name, which is different for each cluster.
func rootName(root *x509.Certificate) string {
	digest := RootDigest(root)
	return fmt.Sprintf("%x", digest[:4])
}

// sign fills in the fields that every certificate has, and signs it.
func sign(src Source, t, parent *x509.Certificate, pub crypto.PublicKey, by crypto.Signer) (*x509.Certificate, error) {
	if err := CheckKey(pub); err != nil {
		return nil, err
	}
	serial, err := NewSerial(src.Rand)
	if err != nil {
		return nil, err
	}
	keyID, err := subjectKeyID(pub)
	if err != nil {
		return nil, err
	}
	t.SerialNumber, t.SubjectKeyId, t.BasicConstraintsValid = serial, keyID, true
	if t.NotBefore.IsZero() {
		t.NotBefore = src.Now.Add(-Backdate)
	}
	// crypto/x509 omits the identifier if both have the same name. During a rotation two CAs have
	// one name, and without the identifier OpenSSL takes one for the issuer of the other.
	t.AuthorityKeyId = parent.SubjectKeyId
	if t != parent {
		if parent.NotAfter.Before(t.NotAfter) {
			t.NotAfter = parent.NotAfter
		}
		if parent.NotBefore.After(t.NotBefore) {
			t.NotBefore = parent.NotBefore
		}
	}
	if !t.NotAfter.After(src.Now) {
		return nil, fmt.Errorf("the certificate would be expired (its issuer ends at %s): %w", parent.NotAfter.UTC().Format(time.RFC3339), ErrAuthority)
	}
	der, err := x509.CreateCertificate(src.Rand, t, parent, pub, by)
	if err != nil {
		return nil, fmt.Errorf("sign certificate: %w", err)
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("read back the signed certificate: %w", err)
	}
	return cert, nil
}

// subjectKeyID is RFC 7093 section 2 method 1: the left-most 160 bits of the SHA-256 of the public key bits.
func subjectKeyID(pub crypto.PublicKey) ([]byte, error) {
	der, err := x509.MarshalPKIXPublicKey(pub)
	if err != nil {
		return nil, fmt.Errorf("encode public key: %w", err)
	}
	var spki struct {
		Algorithm pkix.AlgorithmIdentifier
		Key       asn1.BitString
	}
	if _, err := asn1.Unmarshal(der, &spki); err != nil {
		return nil, fmt.Errorf("read public key: %w", err)
	}
	sum := sha256.Sum256(spki.Key.Bytes)
	return sum[:20], nil
}
