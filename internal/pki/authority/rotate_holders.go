package authority

import (
	"context"
	"slices"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
)

// maxListed is the maximum number of certificates, swarms or hosts that a rotation status lists.
const maxListed = 100

// RotationHolders is like RotationOf, but also lists the certificates and swarms that block the
// next step. It reads all certificates that the CA has issued.
func (nr *NamedRotation) RotationHolders(ctx context.Context, name string) (*pkitypes.Rotation, error) {
	r, err := nr.RotationOf(ctx, name)
	if err != nil {
		return nil, err
	}
	n, err := nr.directory.Lookup(ctx, name)
	if err != nil || n.Certificate() == nil {
		return r, err
	}
	if r.Phase == pkitypes.Idle {
		return r, nr.swarms.eachSwarmCertificate(ctx, n, func(_, swarm string) bool {
			if !slices.Contains(r.Swarms, swarm) {
				r.Swarms = append(r.Swarms, swarm)
			}
			return len(r.Swarms) < maxListed
		})
	}
	if r.Phase != pkitypes.Applied || n.Name == servicesName {
		return r, nil
	}
	kept := numbered(r.Generation - 1)
	if !n.builtin() {
		former, err := nr.directory.Lookup(ctx, n.Name+kept)
		if err != nil {
			return nil, err
		}
		return r, nr.unrenewed(ctx, former, r)
	}
	rows, err := nr.own.rootRows(ctx) // this member may not have loaded the step yet
	if err != nil {
		return nil, err
	}
	for _, former := range rows.retired(kept) {
		if former.role == policy.RoleMember {
			continue
		}
		if err := nr.unrenewed(ctx, former, r); err != nil {
			return nil, err
		}
	}
	return r, nil
}

// unrenewed adds to r the valid certificates issued by former that are the newest in their renewal
// chains.
func (nr *NamedRotation) unrenewed(ctx context.Context, former *CA, r *pkitypes.Rotation) error {
	issuer := certs.KeyDigest(former.Certificate())
	return nr.records.eachIssued(ctx, issuer, func(serial string, c *issuedRecord) (bool, error) {
		if c.By == nr.o.System.String() || nr.o.Now().After(c.NotAfter) {
			return true, nil
		}
		chain, err := nr.records.chain(ctx, renewalChainOf(policy.Certificate{Issuer: issuer, Serial: serial}, c), true)
		if err != nil || len(chain.Live) > 0 && chain.Live[len(chain.Live)-1].Serial != serial {
			return true, err
		}
		if old, err := nr.records.revocation(ctx, issuer, serial); err != nil || old != nil {
			return true, err
		}
		if r.Unrenewed++; len(r.First) < maxListed {
			r.First = append(r.First, pkitypes.IssuedInfo{
				Authority: former.Name, Serial: serial, Status: "valid", Subject: c.DN, Names: c.Hosts, Profile: c.Profile, NotBefore: c.NotBefore, NotAfter: c.NotAfter, By: c.By,
			})
		}
		return true, nil
	})
}
