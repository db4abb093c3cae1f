package authority

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"math/big"
	"time"

	"golang.org/x/crypto/ocsp"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/state"
)

// Standing is what the state that this member has applied says of a certificate. The zero value: nothing was issued with that serial number.
type Standing struct {
	Issued    bool
	RevokedAt time.Time // zero: it is not revoked
	Reason    int       // RFC 5280 section 5.3.1
}

// Responder has what the public port needs besides lists: the standing of a certificate, signed answers of OCSP, and certificates.
type Responder struct {
	*base
	directory *Directory
	signers   *signers
	records   *records
}

// Standing returns the standing of the certificate with that serial number.
func (re *Responder) Standing(ctx context.Context, n *Named, serial *big.Int) (Standing, error) {
	c := policy.Certificate{Issuer: certs.KeyDigest(n.Certificate()), Serial: serial.Text(16)}
	kv, err := re.look(ctx, state.RevokedKey(c), true)
	if err != nil {
		return Standing{}, err
	}
	if kv != nil {
		r, err := parseRevocation(kv)
		if err != nil {
			return Standing{}, err
		}
		return Standing{Issued: true, RevokedAt: r.At, Reason: r.Reason}, nil
	}
	kv, err = re.look(ctx, issuedKey(c.Issuer, c.Serial), true)
	return Standing{Issued: kv != nil}, err
}

// SignStatus signs an OCSP answer with the authority's own key. nonce, if not nil, is the value of
// the request's nonce extension.
func (re *Responder) SignStatus(ctx context.Context, n *Named, r ocsp.Response, nonce []byte) ([]byte, error) {
	key, err := re.signers.signer(ctx, n)
	if err != nil {
		return nil, err
	}
	if r.SignatureAlgorithm, err = n.Policy.SignatureBy(key.Public()); err != nil {
		return nil, err
	}
	if certs.IsRoot(n.Certificate()) {
		// nginx looks for the signer only in the answer and in the chain of its own certificate, which has no root.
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
		return nil, fmt.Errorf("sign an OCSP answer of %s: %w", n.Name, err)
	}
	return out, nil
}

// Certificate returns the own certificate of an authority.
func (re *Responder) Certificate(ctx context.Context, name string) (*x509.Certificate, error) {
	n, err := re.directory.served(ctx, name, true)
	if err == nil && n.Certificate() == nil {
		err = pkitypes.ErrWaiting
	}
	if err != nil {
		return nil, err
	}
	return n.Certificate(), nil
}

// IssuedCertificate returns the certificate with that serial number, in the state that this member has applied; nil if n has issued none.
func (re *Responder) IssuedCertificate(ctx context.Context, n *Named, serial *big.Int) (*x509.Certificate, error) {
	r, err := re.records.issued(ctx, policy.Certificate{Issuer: certs.KeyDigest(n.Certificate()), Serial: serial.Text(16)}, true)
	if errors.Is(err, pkitypes.ErrNoSuchCertificate) || err == nil && r.DER == nil {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return x509.ParseCertificate(r.DER)
}
