package membercert

import (
	"context"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/bootstrap"
)

// KMSCertificates issues certificates for KMS plugins.
type KMSCertificates struct {
	Authority       *authority.Authority
	ClientEndpoints func(context.Context) ([]string, error)
}

// Issue issues a certificate with the role kms.
func (k KMSCertificates) Issue(ctx context.Context, who policy.Principal, r pkitypes.EnrolRequest) (pkitypes.EnrolResponse, error) {
	csr, err := certs.ParseRequest(r.CSR)
	if err != nil {
		return pkitypes.EnrolResponse{}, pkitypes.ErrBadRequest.WithHint("%v", err)
	}
	chain, err := k.Authority.MemberCertificates.Issue(ctx, who, certs.Request{Profile: certs.KMSProfile, CommonName: r.Name, Key: csr.PublicKey})
	if err != nil {
		return pkitypes.EnrolResponse{}, err
	}
	roots := k.Authority.ClusterIssuers.Roots()
	answer := pkitypes.EnrolResponse{Chain: bootstrap.DER(chain), Root: roots[0].Raw, Others: bootstrap.DER(roots[1:])}
	if answer.Endpoints, err = k.ClientEndpoints(ctx); err != nil {
		return pkitypes.EnrolResponse{}, err
	}
	issuer, err := k.Authority.Directory.Lookup(ctx, authority.Roles()[policy.RoleKMS])
	if err == nil {
		answer.Renew = k.Authority.Describer.Origin(issuer)
	}
	return answer, err
}
