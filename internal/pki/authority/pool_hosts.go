package authority

import (
	"context"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// PoolCertificate describes the certificate of an agent or member, whose holder may know a gossip
// key.
type PoolCertificate struct {
	Name      string
	Calling   bool // an agent of this name last called a member with this certificate
	Valid     bool
	Enrolled  int64     // the revision of an agent's first certificate, and otherwise 0
	Revoked   int64     // the revision of the revocation, or 0
	RevokedAt time.Time // zero if the certificate had expired before its renewals were ended
}

// PoolCertificates calls each for every recorded certificate of an agent or member.
func (rm *Removals) PoolCertificates(ctx context.Context, each func(PoolCertificate)) error {
	if err := rm.revokeRemoved(ctx); err != nil {
		return err
	}
	for _, role := range []policy.Role{policy.RoleAgent, policy.RoleMember} {
		current := rm.own.roleCA(Roles()[role])
		if current == nil {
			continue
		}
		issuers, err := rm.directory.revocable(ctx, current)
		if err != nil {
			return err
		}
		for _, n := range issuers {
			issuer := certs.KeyDigest(n.Certificate())
			err := rm.space.Scan(ctx, issuedSpan(issuer, ""), false, func(kv *mvcc.KV) error {
				c, err := rm.poolCertificate(ctx, kv, role)
				if err == nil {
					each(c)
				}
				return err
			})
			if err != nil {
				return err
			}
		}
	}
	return nil
}

func (rm *Removals) poolCertificate(ctx context.Context, kv *mvcc.KV, role policy.Role) (c PoolCertificate, err error) {
	var r issuedRecord
	if err := caspace.Decode(kv, &r); err != nil {
		return c, err
	}
	if c.Name = r.Subject; r.RenewalChain == "" && role == policy.RoleAgent {
		c.Enrolled = kv.CreateRevision
	}
	name := parseName(strings.TrimPrefix(string(kv.Key), caspace.IssuedRows))
	var contact contactRecord
	if _, err := rm.space.Load(ctx, []byte(contactPrefix+c.Name), true, &contact); err != nil {
		return c, err
	}
	c.Calling = contact.Certificate == nameText(name)
	row, err := rm.space.Get(ctx, state.RevokedKey(name), true)
	if err != nil {
		return c, err
	}
	if row != nil {
		var revoked revokedRecord
		if err = caspace.Decode(row, &revoked); revoked.Reason != reasonSuperseded {
			c.Revoked, c.RevokedAt = row.CreateRevision, revoked.At
		}
		return c, err
	}
	chain, err := rm.records.chain(ctx, renewalChainOf(name, &r), true)
	if err != nil {
		return c, err
	}
	if c.Valid = !chain.Ended && rm.o.Now().Before(r.NotAfter); chain.Ended {
		c.Revoked = chain.revision
	}
	return c, nil
}
