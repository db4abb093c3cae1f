package authority

import (
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
)

// ClientCA is the only built-in CA that has grants. Its certificates give access to the cluster, so
// each of its grants binds one OIDC identity to one subject.
const ClientCA = "client"

// defaultWorkloadLife bounds how long a workload keeps its access after its last token has expired.
const defaultWorkloadLife = certs.Duration(24 * time.Hour)

var errNoSubject = fault.New(fault.NotFound, "the holder of the grant is not a subject with client certificates")

// checkBuiltin validates a request for a grant of a built-in CA.
func (r *GrantRequest) checkBuiltin() error {
	switch {
	case r.Authority != ClientCA || r.OIDC == nil:
		return pkitypes.ErrBadRequest.WithHint("%s is a built-in CA, whose certificates grant access to the cluster; only admins can issue these certificates", r.Authority)
	case r.OIDC.Claims["sub"] == "" || strings.Contains(r.OIDC.Claims["sub"], "*"):
		return pkitypes.ErrBadRequest.WithHint("a grant of the CA client requires the claim sub without a wildcard, such as system:serviceaccount:NAMESPACE:NAME")
	case len(r.Limits.Names)+len(r.Limits.Hosts) > 0:
		return pkitypes.ErrBadRequest.WithHint("omit the names and hosts: a certificate of the CA client contains only the name of the grant's holder")
	}
	return nil
}

// requireSubject returns an error if g is a grant of ClientCA whose holder is not a subject, because
// no subject's permissions would restrict its certificates. The caller has made a linearizable read.
func (b *base) requireSubject(g *pkitypes.Grant) error {
	if g.Authority != ClientCA {
		return nil
	}
	names, err := b.takenNames()
	if err != nil {
		return err
	}
	if s := access.Get[*access.Subject](names.subjects, g.To); s == nil || s.Issuer() != policy.RoleClient {
		return errNoSubject.WithHint("create the subject %q with `holdfast access add` or `holdfast apply`", g.To)
	}
	return nil
}
