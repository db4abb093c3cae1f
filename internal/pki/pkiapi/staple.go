package pkiapi

import (
	"context"
	"crypto/x509"
	"time"

	"golang.org/x/crypto/ocsp"
)

// Staple returns the current OCSP response for a certificate and the time at which the response
// expires, for stapling in TLS handshakes. The response identifies the issuer by SHA-1 hashes, as
// clients expect.
func (a *API) Staple(ctx context.Context, leaf, issuer *x509.Certificate) (der []byte, until time.Time, err error) {
	request, err := ocsp.CreateRequest(leaf, issuer, nil)
	if err != nil {
		return nil, time.Time{}, err
	}
	q, err := parseQuery(request)
	if err != nil {
		return nil, time.Time{}, err
	}
	found, err := a.answer(ctx, q)
	if err == nil && found.unknown {
		err = errUnknownIssuer // clients that tolerate a missing staple still reject an unknown status
	}
	return found.der, found.next, err
}
