package authority

import (
	"context"
	"crypto/x509"
)

// Earlier releases issued client certificates for a common name that their grant does not allow.
// They are not renewed, and an admin must learn that before they expire.

// exceeds reports whether the limits of its grant refuse the renewal of a certificate of the CA n.
func (r *issuedRecord) exceeds(g *Grant, n *Named) bool {
	form, err := n.profile(r.Profile)
	if err != nil { // the CA refuses first
		return false
	}
	cert, err := x509.ParseCertificate(r.DER)
	return err == nil && g.Limits.AllowRenewal(form, cert) != nil
}

// ungrantedName returns the common name of a certificate that exceeds its grant, and otherwise "".
func (en *Expirations) ungrantedName(ctx context.Context, n *Named, r *issuedRecord) (string, error) {
	if n == nil || r.Grant == "" {
		return "", nil
	}
	kv, err := en.look(ctx, grantKey(r.Grant), true)
	if err != nil || kv == nil {
		return "", err
	}
	g, err := parseGrant(kv)
	if err != nil || g.Revoked != nil || !r.exceeds(&g.Grant, n) {
		return "", err
	}
	return r.Subject, nil
}
