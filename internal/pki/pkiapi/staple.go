package pkiapi

import (
	"context"
	"crypto/x509"
	"time"

	"golang.org/x/crypto/ocsp"
)

// Staple returns the present OCSP answer about a certificate and its end, for a listener that sends it in handshakes. It names the issuer by
// SHA-1, under which clients look for it.
func (a *API) Staple(ctx context.Context, leaf, issuer *x509.Certificate) (der []byte, until time.Time, err error) {
	request, err := ocsp.CreateRequest(leaf, issuer, nil)
	if err != nil {
		return nil, time.Time{}, err
	}
	q, err := parseQuestion(request)
	if err != nil {
		return nil, time.Time{}, err
	}
	found, err := a.answer(ctx, q)
	if err == nil && found.unknown {
		err = errNotOurs // clients that would not miss an answer refuse this one
	}
	return found.der, found.next, err
}
