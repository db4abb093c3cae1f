package certs

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rsa"
	"crypto/x509"
	"fmt"
	"strings"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/pemfile"
)

const (
	minRSABits = 2048
	maxRSABits = 8192 // the largest size that crypto/tls verifies
	maxCSR     = 64 << 10
)

// Errors about CSRs, policies and names.
var (
	// ErrRequest is returned for a CSR that no policy could accept.
	ErrRequest = fault.New(fault.Invalid, "bad certificate signing request")
	// ErrWeakKey is returned for a public key that is not RSA with 2048 to 8192 bits, ECDSA on
	// P-256, P-384 or P-521, or Ed25519.
	ErrWeakKey = fault.New(fault.Denied, "key is too weak or of an unsupported type")
	// ErrWeakHash is returned for a CSR signed with MD5 or SHA-1.
	ErrWeakHash = fault.New(fault.Denied, "request is signed with an insecure hash algorithm")
	// ErrForged is returned for a CSR that was not signed with its own key.
	ErrForged = fault.New(fault.Denied, "request is not signed by its own key")
	// ErrPolicy is returned for a request that the CA's policy does not allow. The hint gives the
	// details.
	ErrPolicy = fault.New(fault.Denied, "the authority's policy refuses this request")
	// ErrBadPolicy is returned for an invalid policy.
	ErrBadPolicy = fault.New(fault.Invalid, "invalid policy")
	// ErrBadName is returned for a name that is not allowed in certificates.
	ErrBadName = fault.New(fault.Invalid, "invalid name")
	// ErrBadChain is returned for a certificate that cannot serve as a CA's certificate. The hint
	// gives the details.
	ErrBadChain = fault.New(fault.Invalid, "the certificate cannot be installed for this CA")
)

const adviceKey = "use ECDSA on P-256 (openssl ecparam -name prime256v1 -genkey -noout), or RSA of at least 2048 bits"

// CheckKey returns an error if a public key is weak or of an unsupported type.
func CheckKey(pub crypto.PublicKey) error {
	switch k := pub.(type) {
	case *rsa.PublicKey:
		if n := k.N.BitLen(); n < minRSABits || n > maxRSABits {
			return weakKey("RSA of %d bits (allowed: %d to %d)", n, minRSABits, maxRSABits)
		}
		if k.E < 3 || k.E%2 == 0 {
			return weakKey("RSA with exponent %d", k.E)
		}
		return nil
	case *ecdsa.PublicKey:
		switch k.Curve {
		case elliptic.P256(), elliptic.P384(), elliptic.P521():
			return nil
		}
		return weakKey("ECDSA on %s (allowed: P-256, P-384, P-521)", k.Curve.Params().Name)
	case ed25519.PublicKey:
		return nil
	}
	return weakKey("neither RSA (plain, not RSA-PSS) nor ECDSA nor Ed25519")
}

func weakKey(format string, args ...any) error {
	what := fmt.Sprintf(format, args...)
	return fmt.Errorf("%s: %w", what, ErrWeakKey.WithHint("the key is %s: %s", what, adviceKey))
}

// ParseRequest parses a PKCS #10 CSR, given as DER or as PEM with exactly one CSR. It checks that
// the sender holds the key and that neither the key nor the signature is weak. The caller must
// check the requested names.
func ParseRequest(data []byte) (*x509.CertificateRequest, error) {
	bad := func(format string, args ...any) error {
		text := fmt.Sprintf(format, args...)
		return fmt.Errorf("%w: %s", ErrRequest.WithHint("%s", text), text)
	}
	if len(data) > maxCSR {
		return nil, bad("the CSR has %d bytes; the limit is %d", len(data), maxCSR)
	}
	block, err := pemfile.FindOne(data, pemfile.Request, pemfile.Known)
	if err != nil {
		return nil, bad("%v", err)
	}
	csr, err := x509.ParseCertificateRequest(block.Bytes)
	if err != nil && strings.Contains(err.Error(), "unsupported elliptic curve") { // crypto/x509 does not export this error
		return nil, fmt.Errorf("%w: %w", weakKey("ECDSA on a curve other than P-256, P-384 and P-521"), ErrRequest)
	}
	if err != nil && strings.Contains(err.Error(), "invalid ECDSA parameters") {
		return nil, fmt.Errorf("%w: %w", weakKey("ECDSA with explicit curve parameters instead of a named curve"), ErrRequest)
	}
	if err != nil && strings.Contains(err.Error(), "IPv4-mapped") {
		return nil, bad("%v: write the IPv4 address without ::ffff:", err)
	}
	if err != nil && strings.Contains(err.Error(), "x509: SAN ") { // the remaining SAN errors are for non-ASCII names
		return nil, bad("%v: write non-ASCII host names in Punycode (the xn-- form)", err)
	}
	if err != nil {
		return nil, bad("%v", err)
	}
	// Check the key first. If both the key and the hash are weak, the sender must generate a new
	// key.
	if err := CheckKey(csr.PublicKey); err != nil {
		return nil, fmt.Errorf("%w: %w", err, ErrRequest)
	}
	if csr.SignatureAlgorithm == x509.UnknownSignatureAlgorithm {
		return nil, bad("the CSR is %s", unknownSignature)
	}
	if weakSignature(csr.SignatureAlgorithm) {
		return nil, fmt.Errorf("%w: %w", ErrWeakHash.WithHint("the CSR is signed with %s, which uses an insecure hash algorithm; create it again with openssl req -sha256", csr.SignatureAlgorithm), ErrRequest)
	}
	if err := csr.CheckSignature(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrForged.WithHint("signature verification failed (%v): the CSR was modified or was signed with a different key", err), ErrRequest)
	}
	return csr, nil
}

const unknownSignature = "signed with an unsupported algorithm, such as RSA-PSS with a salt length that differs from the hash length (pass -sigopt rsa_pss_saltlen:digest to openssl)"

// weakSignature reports whether an algorithm uses MD2, MD5, SHA-1 or DSA.
func weakSignature(a x509.SignatureAlgorithm) bool {
	switch a {
	case x509.MD2WithRSA, x509.MD5WithRSA, x509.SHA1WithRSA, x509.ECDSAWithSHA1, x509.DSAWithSHA1, x509.DSAWithSHA256,
		x509.UnknownSignatureAlgorithm:
		return true
	}
	return false
}
