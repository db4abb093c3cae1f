package authority

import (
	"context"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/pemfile"
)

// Earlier releases could issue a client certificate for a common name that its grant does not
// allow. Certificates with a disallowed common name cannot be renewed, so an admin must be warned
// before they expire.

// exceeds reports whether the limits of g prevent the renewal of a certificate issued by n.
func (r *issuedRecord) exceeds(g *pkitypes.Grant, n *CA) bool {
	form, err := n.profile(r.Profile)
	if err != nil { // the CA's policy rejects the renewal first
		return false
	}
	cert, err := pemfile.ParseCertificate(r.DER)
	return err == nil && g.Limits.AllowRenewal(form, cert) != nil
}

// ungrantedName returns the common name of a certificate that exceeds the limits of its grant. It
// returns "" if the certificate is within the limits.
func (en *Expirations) ungrantedName(ctx context.Context, n *CA, r *issuedRecord) (string, error) {
	if n == nil || r.Grant == "" {
		return "", nil
	}
	g, err := en.appliedGrant(ctx, r.Grant)
	if g == nil || g.Revoked != nil || !r.exceeds(&g.Grant, n) {
		return "", err
	}
	return r.Subject, nil
}
