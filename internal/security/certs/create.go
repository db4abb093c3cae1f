package certs

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rsa"
	"crypto/x509"
	"fmt"
	"time"
)

// KeyKinds returns the key types that a CA can have. Ed25519 is not included, because OpenSSL 1.0,
// Docker Swarm and other clients do not support Ed25519 CAs. Ed25519 also does not support
// streaming signatures, which large CRLs require.
func KeyKinds() []string { return []string{"p256", "p384", "p521", "rsa2048", "rsa3072", "rsa4096"} }

// GenerateKeyOf generates a key of the given kind, which must be in KeyKinds.
func GenerateKeyOf(src Source, kind string) (crypto.Signer, error) {
	curve, bits := elliptic.Curve(nil), 0
	switch kind {
	case "p256":
		curve = elliptic.P256()
	case "p384":
		curve = elliptic.P384()
	case "p521":
		curve = elliptic.P521()
	case "rsa2048":
		bits = 2048
	case "rsa3072":
		bits = 3072
	case "rsa4096":
		bits = 4096
	default:
		return nil, ErrWeakKey.WithHint("%q is not one of %v", kind, KeyKinds())
	}
	if curve != nil {
		key, err := ecdsa.GenerateKey(curve, src.Rand)
		if err != nil {
			return nil, fmt.Errorf("failed to generate a %s key: %w", kind, err)
		}
		return key, nil
	}
	key, err := rsa.GenerateKey(src.Rand, bits)
	if err != nil {
		return nil, fmt.Errorf("failed to generate a %s key: %w", kind, err)
	}
	return key, nil
}

// KindOf returns the kind from KeyKinds to use when rotating a CA's key, or "" if the key is
// neither RSA nor ECDSA.
func KindOf(key crypto.PublicKey) string {
	switch k := key.(type) {
	case *ecdsa.PublicKey:
		return fmt.Sprintf("p%d", k.Curve.Params().BitSize)
	case *rsa.PublicKey:
		return fmt.Sprintf("rsa%d", min(4096, (k.N.BitLen()+1023)/1024*1024)) // an imported key can have any size
	}
	return ""
}

// NewSelfSigned creates the certificate of a self-signed CA. The CA can issue only leaf
// certificates, subject to limits.
func NewSelfSigned(src Source, key crypto.Signer, subject DN, life time.Duration, limits Constraints) (*x509.Certificate, error) {
	return newCA(src, Authority{Signer: key}, key.Public(), subject, 0, life, limits)
}

// NewServicesRoot creates the root for a cluster's internal CAs. Members have a separate root, so a
// certificate from an internal CA can never be mistaken for a member certificate.
func NewServicesRoot(src Source, key crypto.Signer, cluster uint64, life time.Duration) (*x509.Certificate, error) {
	return newCA(src, Authority{Signer: key}, key.Public(), DN{{"organizationName", "Holdfast"}, {fieldCommon, fmt.Sprintf("Holdfast services root %016x", cluster)}}, 1, life, Constraints{})
}

// NewInternal creates the certificate of a CA signed by root. The CA can issue only leaf
// certificates, subject to limits.
func NewInternal(src Source, root Authority, key crypto.PublicKey, subject DN, life time.Duration, limits Constraints) (*x509.Certificate, error) {
	if root.Certificate == nil || root.Certificate.MaxPathLen < 1 {
		return nil, ErrAuthority
	}
	return newCA(src, root, key, subject, 0, life, limits)
}

// Extend returns a certificate like own, a CA's, that expires at end. by.Certificate is nil for a
// self-signed CA.
func Extend(src Source, by Authority, own *x509.Certificate, end time.Time) (*x509.Certificate, error) {
	subject, err := SubjectOf(own)
	if err != nil {
		return nil, err
	}
	src.Now = own.NotBefore.Add(longBackdate)
	return newCA(src, by, own.PublicKey, subject, own.MaxPathLen, end.Sub(src.Now), SameConstraints(own))
}

func newCA(src Source, by Authority, key crypto.PublicKey, subject DN, pathLen int, life time.Duration, limits Constraints) (*x509.Certificate, error) {
	if err := subject.check(); err != nil {
		return nil, err
	}
	if len(subject) == 0 {
		return nil, ErrBadName.WithHint("a CA requires a subject")
	}
	if life <= 0 {
		return nil, ErrBadName.WithHint("a CA requires a lifetime")
	}
	raw, err := subject.encode()
	if err != nil {
		return nil, err
	}
	t := &x509.Certificate{
		RawSubject: raw, NotBefore: src.Now.Add(-longBackdate), NotAfter: src.Now.Add(life),
		KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign, IsCA: true, MaxPathLen: pathLen, MaxPathLenZero: pathLen == 0,
	}
	if t.ExtraExtensions, err = limits.extensions(); err != nil {
		return nil, err
	}
	if t.SignatureAlgorithm, err = algorithm(by.Signer.Public(), 0); err != nil {
		return nil, err
	}
	parent := by.Certificate
	if parent == nil {
		parent = t
	}
	return sign(src, t, parent, key, by.Signer)
}

// NewRequest creates the DER-encoded CSR that an externally signed CA submits to its parent CA.
func NewRequest(src Source, key crypto.Signer, subject DN, limits Constraints) ([]byte, error) {
	if err := subject.check(); err != nil {
		return nil, err
	}
	raw, err := subject.encode()
	if err != nil {
		return nil, err
	}
	extensions, err := requestExtensions()
	if err != nil {
		return nil, err
	}
	names, err := limits.extensions()
	if err != nil {
		return nil, err
	}
	return x509.CreateCertificateRequest(src.Rand, &x509.CertificateRequest{RawSubject: raw, ExtraExtensions: append(extensions, names...)}, key)
}

// NewLeafRequest creates a DER-encoded CSR for a leaf certificate for key. The CSR is signed with
// SHA-512, which every policy accepts.
func NewLeafRequest(src Source, key crypto.Signer, subject DN, hosts []string) ([]byte, error) {
	if err := subject.check(); err != nil {
		return nil, err
	}
	raw, err := subject.encode()
	if err != nil {
		return nil, err
	}
	names, err := parseNames(hosts)
	if err != nil {
		return nil, err
	}
	alg, err := algorithm(key.Public(), crypto.SHA512)
	if err != nil {
		return nil, err
	}
	return x509.CreateCertificateRequest(src.Rand, &x509.CertificateRequest{SignatureAlgorithm: alg, RawSubject: raw, DNSNames: names.dns, IPAddresses: names.ips, URIs: names.uris}, key)
}

const adviceUsage = "have it signed with keyUsage=critical,keyCertSign,cRLSign"

// CheckChain validates a CA certificate that was issued by an external parent CA. chain starts with
// that certificate, followed by its known parents.
func CheckChain(now time.Time, chain []*x509.Certificate, key crypto.PublicKey) error {
	bad := func(format string, args ...any) error { return ErrBadChain.WithHint(format, args...) }
	if len(chain) == 0 || len(chain) > 6 {
		return bad("the chain must have 1 to 6 certificates, starting with the CA's certificate, but it has %d", len(chain))
	}
	own := chain[0]
	if k, ok := key.(interface{ Equal(crypto.PublicKey) bool }); !ok || !k.Equal(own.PublicKey) {
		return bad("the first certificate, %q, does not match the key of the CSR: put the CA's certificate first, followed by its parents", own.Subject)
	}
	for i, c := range chain {
		switch {
		case now.Before(c.NotBefore):
			return bad("the certificate of %q is not valid before %s", c.Subject, c.NotBefore.UTC().Format(time.RFC3339))
		case now.After(c.NotAfter):
			return bad("the certificate of %q expired at %s. Use a later certificate or export of this CA; if there is none, create a new CA", c.Subject, c.NotAfter.UTC().Format(time.RFC3339))
		case !c.BasicConstraintsValid || !c.IsCA:
			return bad("the certificate of %q is not a CA certificate: basicConstraints CA:TRUE is missing (openssl x509 -req … -extfile with basicConstraints=critical,CA:TRUE,pathlen:0)", c.Subject)
		case c.KeyUsage != 0 && c.KeyUsage&x509.KeyUsageCertSign == 0:
			return bad("the certificate of %q may not sign certificates: keyUsage lacks keyCertSign (%s)", c.Subject, adviceUsage)
		case i == 0 && c.KeyUsage&x509.KeyUsageCRLSign == 0:
			return bad("the certificate of %q may not sign CRLs: keyUsage lacks cRLSign (%s)", c.Subject, adviceUsage)
		case c.MaxPathLen >= 0 && c.MaxPathLen < i: // -1 means unlimited
			return bad("the certificate of %q allows %d CAs below it (pathlen:%d), but this chain has %d", c.Subject, c.MaxPathLen, c.MaxPathLen, i)
		case c.SignatureAlgorithm == x509.UnknownSignatureAlgorithm && !bytes.Equal(c.RawSubject, c.RawIssuer):
			return bad("the certificate of %q is %s", c.Subject, unknownSignature)
		case weakSignature(c.SignatureAlgorithm) && !bytes.Equal(c.RawSubject, c.RawIssuer):
			return bad("the certificate of %q is signed with %s, which uses an insecure hash algorithm", c.Subject, c.SignatureAlgorithm)
		}
		if err := CheckKey(c.PublicKey); err != nil {
			return err
		}
		for _, above := range chain[i+1:] {
			if err := allowsSubject(above, c); err != nil {
				return bad("%v", err)
			}
		}
		if i+1 < len(chain) {
			if err := c.CheckSignatureFrom(chain[i+1]); err != nil {
				return bad("the certificate of %q is not signed by the next certificate, %q: %v", c.Subject, chain[i+1].Subject, err)
			}
			if err := checkAuthorityKeyID(c, chain[i+1]); err != nil {
				return bad("%v: OpenSSL would not find the parent CA; use the matching parent certificate", err)
			}
		}
	}
	return nil
}

// IsRoot reports whether c is self-signed. It accepts the SHA-1 self-signatures of old roots,
// because trust in a root does not depend on its signature.
func IsRoot(c *x509.Certificate) bool {
	return bytes.Equal(c.RawSubject, c.RawIssuer) && (c.CheckSignatureFrom(c) == nil || c.IsCA && weakSignature(c.SignatureAlgorithm) && SignedBy(c, c))
}

// SubjectOf returns the subject of a certificate.
func SubjectOf(c *x509.Certificate) (DN, error) { return parseRawDN(c.RawSubject) }
