package authority

import (
	"context"
	"crypto/x509"
	"fmt"
	"math/big"
	"time"

	"golang.org/x/crypto/ocsp"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/pemfile"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/state"
)

// CertificateStatus is the status of a certificate in this member's local state. The zero value
// means that no certificate was issued with the serial number.
type CertificateStatus struct {
	Issued    bool
	RevokedAt time.Time // zero if not revoked
	Reason    int       // RFC 5280 section 5.3.1
}

// Responder provides certificate status, signed OCSP responses and certificates to the public port.
type Responder struct {
	*base
	directory *Directory
	signers   *signers
}

// Status returns the status of the certificate with the given serial number.
func (re *Responder) Status(ctx context.Context, n *CA, serial *big.Int) (CertificateStatus, error) {
	c := policy.Certificate{Issuer: certs.KeyDigest(n.Certificate()), Serial: serial.Text(16)}
	var r revokedRecord
	if revision, err := re.space.Load(ctx, state.RevokedKey(c), true, &r); err != nil || revision != 0 {
		return CertificateStatus{Issued: err == nil, RevokedAt: r.At, Reason: r.Reason}, err
	}
	if n.Mode == pkitypes.ModeRole { // presenting a certificate does not make its status good
		if kv, err := re.space.Get(ctx, unrecordedKey(c), true); err != nil || kv != nil {
			return CertificateStatus{}, err
		}
	}
	kv, err := re.space.Get(ctx, issuedKey(c.Issuer, c.Serial), true)
	return CertificateStatus{Issued: kv != nil}, err
}

// SignStatus signs an OCSP response with the CA's key. If nonce is not nil, it is the value of the
// request's nonce extension.
func (re *Responder) SignStatus(ctx context.Context, n *CA, r ocsp.Response, nonce []byte) ([]byte, error) {
	key, err := re.signers.signer(ctx, n)
	if err != nil {
		return nil, err
	}
	if r.SignatureAlgorithm, err = n.Policy.SignatureBy(key.Public()); err != nil {
		return nil, err
	}
	if certs.IsRoot(n.Certificate()) {
		// nginx looks for the signer only in the response and in its own certificate chain, which
		// does not include the root.
		r.Certificate = n.Certificate()
	}
	signer := key
	if nonce != nil {
		signer = certs.Unsigned{Signer: key}
	}
	out, err := ocsp.CreateResponse(n.Certificate(), n.Certificate(), r, signer)
	if err == nil && nonce != nil {
		out, err = certs.SignWithNonce(re.o.Rand, out, nonce, key, r.SignatureAlgorithm)
	}
	if err != nil {
		return nil, fmt.Errorf("failed to sign an OCSP response for %s: %w", n.Name, err)
	}
	return out, nil
}

// Certificate returns the certificate of the CA with the given name.
func (re *Responder) Certificate(ctx context.Context, name string) (*x509.Certificate, error) {
	n, err := re.directory.lookupServed(ctx, name, true)
	if err == nil && n.Certificate() == nil {
		err = pkitypes.ErrAwaitingCertificate
	}
	if err != nil {
		return nil, err
	}
	return n.Certificate(), nil
}

// IssuedCertificate returns the certificate with the given serial number, or nil if n has not
// issued it. It reads this member's local state.
func (re *Responder) IssuedCertificate(ctx context.Context, n *CA, serial *big.Int) (*x509.Certificate, error) {
	var r issuedRecord
	_, err := re.space.Load(ctx, issuedKey(certs.KeyDigest(n.Certificate()), serial.Text(16)), true, &r)
	if err != nil || r.DER == nil {
		return nil, err
	}
	return pemfile.ParseCertificate(r.DER)
}
