// Package certs creates certificates, CRLs and join tokens, using pure functions over a
// crypto.Signer.
//
// The package defines the contents of every certificate that Holdfast issues: roots, one issuer per
// role, named CAs, and leaves described by a Profile or Form. The package also checks CSRs against
// policies and handles the text formats of PEM, names and URIs. Package authority stores keys,
// permissions and the record of issued certificates. Package authn verifies presented certificates.
//
// The package uses no clock, random source, goroutines or files of its own. A Source supplies the
// time and random bytes. The profile, the policy and the caller determine a certificate's contents.
// Only the public key is copied from a CSR. Named CAs also copy the subject and names that the
// policy allows. No policy can allow a weak key, a CSR signed with a broken hash, or a CA
// certificate.
//
// Each issuer serves one role, and the issuer's extended key usages prevent its certificates from
// being used in any other role. For example, no client accepts a server certificate from a client
// issuer. CAs that issue leaves have path length 0. No certificate outlives its issuer.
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

	"holdfast.dev/holdfast/internal/security/pemfile"
	"holdfast.dev/holdfast/internal/security/policy"
)

// Backdate is how far NotBefore is set in the past, to allow for hosts whose clocks are behind.
const Backdate = 5 * time.Minute

// Source supplies the time and randomness for one call.
type Source struct {
	Now  time.Time // the time of issuance
	Rand io.Reader // cryptographic randomness; crypto/rand.Reader outside tests
}

// Authority is a CA certificate together with its signing key.
type Authority struct {
	Certificate *x509.Certificate
	Signer      crypto.Signer
	Role        policy.Role         // role conferred by the issuer's certificates; RoleNone for a root
	Above       []*x509.Certificate // known parent certificates, whose constraints also apply
	Paths       *Paths              // cached path validation results for exactly this chain; may be nil
}

// ErrAuthority is returned when an Authority may not sign the requested certificate.
var ErrAuthority = errors.New("the CA is not allowed to sign this request")

// GenerateKey generates an ECDSA P-256 key.
func GenerateKey(rand io.Reader) (*ecdsa.PrivateKey, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand)
	if err != nil {
		return nil, fmt.Errorf("failed to generate a P-256 key: %w", err)
	}
	return key, nil
}

// KeyMatches reports whether key matches the public key of cert.
func KeyMatches(key crypto.Signer, cert *x509.Certificate) bool {
	public, ok := key.Public().(interface{ Equal(crypto.PublicKey) bool })
	return ok && public.Equal(cert.PublicKey)
}

// NewSerial returns a random 17-octet serial number. The first octet is 1, so the number is always
// positive and has a fixed length. RFC 5280 section 4.1.2.2 allows up to 20 octets.
func NewSerial(rand io.Reader) (*big.Int, error) {
	b := [17]byte{1}
	if _, err := io.ReadFull(rand, b[1:]); err != nil {
		return nil, fmt.Errorf("failed to generate a serial number: %w", err)
	}
	return new(big.Int).SetBytes(b[:]), nil
}

// NewRoot creates a cluster's self-signed root certificate for key.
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

// NewIssuer creates the issuer certificate for role (Member, Agent, Client, Admin or KMS), signed
// by root.
func NewIssuer(src Source, root Authority, role policy.Role, key crypto.PublicKey, life time.Duration) (*x509.Certificate, error) {
	name, usages := issuerShape(role)
	if name == "" || root.Certificate == nil || !root.Certificate.IsCA || root.Role != policy.RoleNone || root.Certificate.MaxPathLen < 1 {
		return nil, fmt.Errorf("cannot create an issuer for role %d: %w", role, ErrAuthority)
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

// NewLink creates a link certificate, in which the previous member issuer cross-signs the key of
// next, its successor. Only members accept link certificates. Other verifiers reject the link
// because it violates the path length constraint. The link expires together with next, because a
// member may reconnect after the previous issuer has expired.
func NewLink(src Source, by Authority, next *x509.Certificate) (*x509.Certificate, error) {
	if by.Role != policy.RoleMember {
		return nil, ErrAuthority
	}
	_, usages := issuerShape(by.Role)
	t := &x509.Certificate{
		Subject: next.Subject, NotAfter: next.NotAfter, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign, ExtKeyUsage: usages, IsCA: true, MaxPathLenZero: true,
	}
	parent := *by.Certificate // sign would otherwise cap NotAfter at the issuer's expiry
	parent.NotAfter = next.NotAfter
	return sign(src, t, &parent, next.PublicKey, by.Signer)
}

// issuerShape returns an issuer's name and the extended key usages that its certificates are
// limited to. Only the member issuer signs server certificates, so a client that trusts the root
// and requires serverAuth can connect only to members.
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

// rootName returns a short fingerprint of root, which makes issuer names unique to a cluster.
func rootName(root *x509.Certificate) string {
	digest := RootDigest(root)
	return fmt.Sprintf("%x", digest[:4])
}

// sign fills in the fields common to all certificates and signs t.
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
	// crypto/x509 omits the authority key identifier if subject and issuer are equal. During a
	// rotation, two CAs share a name, and without the identifier OpenSSL would mistake one CA for
	// the issuer of the other CA.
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
		return nil, fmt.Errorf("the certificate would already be expired (its issuer expires at %s): %w", parent.NotAfter.UTC().Format(time.RFC3339), ErrAuthority)
	}
	der, err := x509.CreateCertificate(src.Rand, t, parent, pub, by)
	if err != nil {
		return nil, fmt.Errorf("failed to sign the certificate: %w", err)
	}
	cert, err := pemfile.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("failed to parse the signed certificate: %w", err)
	}
	return cert, nil
}

// subjectKeyID implements method 1 of RFC 7093 section 2: the leftmost 160 bits of the SHA-256 hash
// of the public key bits.
func subjectKeyID(pub crypto.PublicKey) ([]byte, error) {
	bits, err := publicKeyBits(pub)
	if err != nil {
		return nil, fmt.Errorf("failed to encode the public key: %w", err)
	}
	sum := sha256.Sum256(bits)
	return sum[:20], nil
}

// publicKeyBits returns the subjectPublicKey field of a certificate for pub.
func publicKeyBits(pub crypto.PublicKey) ([]byte, error) {
	if k, ok := pub.(*ecdsa.PublicKey); ok {
		return k.Bytes() // the uncompressed point (RFC 5480 section 2.2)
	}
	der, err := x509.MarshalPKIXPublicKey(pub)
	if err != nil {
		return nil, err
	}
	var spki struct {
		Algorithm pkix.AlgorithmIdentifier
		Key       asn1.BitString
	}
	_, err = asn1.Unmarshal(der, &spki)
	return spki.Key.Bytes, err
}
