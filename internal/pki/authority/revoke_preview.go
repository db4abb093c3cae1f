package authority

import (
	"cmp"
	"context"
	"errors"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
)

// Preview reports what Revoke would do for one serial number, and changes nothing. The caller must
// have checked that who may read CAs.
func (rv *Revoker) Preview(ctx context.Context, who policy.Principal, name pkitypes.CertificateName, reason string) (*pkitypes.RevocationPreview, error) {
	r := RevokeRequest{Authority: name.Authority, Serial: name.Serial, Reason: reason}
	generations, code, err := rv.resolve(ctx, r)
	if err != nil {
		return nil, err
	}
	var none error
	for _, g := range generations {
		p, err := rv.plan(ctx, g, r, code)
		if errors.Is(err, pkitypes.ErrNoSuchCertificate) {
			none = cmp.Or(none, err)
			continue
		}
		if err != nil {
			return nil, err
		}
		return rv.describePlan(ctx, who, g, p)
	}
	return nil, none
}

func (rv *Revoker) describePlan(ctx context.Context, who policy.Principal, n *CA, p *revocationPlan) (*pkitypes.RevocationPreview, error) {
	out := &pkitypes.RevocationPreview{Permitted: rv.o.Core.Allows(who, rightOn(policy.CARevoke, n.Name)), TakenOver: rv.o.Core.FailedOver()}
	if err := rv.checkEssential(ctx, n, p.targets); err != nil {
		out.LastAdmin, out.Quorum = errors.Is(err, pkitypes.ErrLastAdmin), errors.Is(err, pkitypes.ErrQuorum)
		if !out.LastAdmin && !out.Quorum {
			return nil, err
		}
		out.Hint = fault.From(err).Hint
	}
	issuers, err := rv.directory.issuers(ctx, n.Name)
	if err != nil {
		return nil, err
	}
	own, _ := who.Certificate()
	for _, v := range p.targets {
		c := policy.Certificate{Issuer: cmp.Or(v.issuer, certs.KeyDigest(n.Certificate())), Serial: v.serial}
		listed, err := rv.records.listed(ctx, issuers[c.Issuer], c, &v.record)
		if err != nil {
			return nil, err
		}
		out.Certificates, out.Own = append(out.Certificates, listed), out.Own || c == own
	}
	return out, nil
}
