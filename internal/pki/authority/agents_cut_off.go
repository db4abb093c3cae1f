package authority

import (
	"context"
	"maps"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/ascii"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// CutOff returns the lowercase names for which the cluster has issued agent certificates, none of
// which it accepts any longer. The value is true if an agent with that name has a contact row.
// CutOff reads this member's local state.
//
// An agent that calls a member with an unrevoked certificate is never cut off. This member's clock
// may be wrong, or a restore may have lost the record of that certificate.
func (c *AgentContacts) CutOff(ctx context.Context) (map[string]bool, error) {
	if c.own.ready() != nil || c.o.Core.FailedOver() {
		return nil, nil
	}
	names, err := c.withoutValidCertificate(ctx)
	if err != nil || len(names) == 0 {
		return nil, err
	}
	holders, err := c.reachableHolders(ctx)
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	now, started := c.o.Now(), c.started
	c.mu.Unlock()
	starting := started.IsZero() || now.Sub(started) <= contactSilence // the agents may not have called yet
	err = c.each(ctx, func(name string, row contactRecord, _ *mvcc.KV) error {
		name = ascii.Lower(name)
		if _, ok := names[name]; !ok {
			return nil
		}
		names[name] = true
		revoked, err := c.revoked(ctx, parseName(row.Certificate))
		if !revoked && (starting || holders[row.Holder] || now.Sub(row.Released) <= contactHandover) {
			delete(names, name)
		}
		return err
	})
	return names, err
}

// withoutValidCertificate returns the lowercase names whose recorded agent certificates are all
// revoked, expired, or from an issuer that a rotation has removed. All values are false.
func (c *AgentContacts) withoutValidCertificate(ctx context.Context) (map[string]bool, error) {
	current := c.own.roleCA(Roles()[policy.RoleAgent])
	if current == nil {
		return nil, nil
	}
	issuers, err := c.directory.revocable(ctx, current)
	if err != nil {
		return nil, err
	}
	trusted, accepted := c.own.Trusted(), map[string]bool{}
	for _, g := range trusted.generations() {
		accepted[certs.KeyDigest(g.Issuers[policy.RoleAgent])] = true
	}
	valid, now := map[string]bool{}, c.o.Now()
	type summary struct { // the fields of issuedRecord that matter here, which spares decoding the certificate
		Subject, Line string
		NotAfter      time.Time
	}
	for _, n := range issuers {
		issuer := certs.KeyDigest(n.Certificate())
		err := c.space.Scan(ctx, issuedSpan(issuer, ""), true, caspace.JSON(func(kv *mvcc.KV, r summary) error {
			name := ascii.Lower(r.Subject)
			if valid[name] {
				return nil
			}
			if valid[name] = false; !accepted[issuer] || now.After(r.NotAfter) {
				return nil
			}
			cert := parseName(strings.TrimPrefix(string(kv.Key), issuedPrefix))
			revoked, err := c.records.isRevoked(ctx, cert, lineOf(cert, &issuedRecord{Line: r.Line}))
			valid[name] = !revoked
			return err
		}))
		if err != nil {
			return nil, err
		}
	}
	maps.DeleteFunc(valid, func(_ string, ok bool) bool { return ok })
	return valid, nil
}
