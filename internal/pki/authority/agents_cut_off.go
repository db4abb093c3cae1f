package authority

import (
	"context"
	"maps"
	"slices"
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
	lapsed, err := c.withoutValidCertificate(ctx)
	if err != nil || len(lapsed.names) == 0 {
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
	names := map[string]bool{}
	for name, rows := range lapsed.names {
		if !slices.ContainsFunc(rows, func(row contactRecord) bool {
			return !lapsed.revoked[row.Certificate] && (starting || holders[row.Holder] || now.Sub(row.Released) <= contactHandover)
		}) {
			names[name] = len(rows) > 0
		}
	}
	return names, nil
}

// lapsedAgents lists the names without a valid agent certificate. It is immutable once it is cached.
type lapsedAgents struct {
	names   map[string][]contactRecord // the contact rows, by lowercase name
	revoked map[string]bool            // by contactRecord.Certificate

	// The list is correct for this revision and these issuers, within a period in which no
	// certificate expires. until is zero if no certificate is valid.
	revision    int64
	accepted    map[string]bool
	from, until time.Time
}

// withoutValidCertificate returns the names whose recorded agent certificates are all revoked,
// expired, or from an issuer that a rotation has removed. It scans only if the result may have changed.
func (c *AgentContacts) withoutValidCertificate(ctx context.Context) (*lapsedAgents, error) {
	page, err := c.space.Range(ctx, caspace.Key([]byte(contactPrefix)), true)
	if err != nil {
		return nil, err
	}
	l := &lapsedAgents{names: map[string][]contactRecord{}, revoked: map[string]bool{}, revision: page.Revision, accepted: map[string]bool{}, from: c.o.Now().UTC()}
	current := c.own.roleCA(Roles()[policy.RoleAgent])
	if current == nil {
		return l, nil
	}
	trusted := c.own.Trusted()
	for _, g := range trusted.generations() {
		l.accepted[certs.KeyDigest(g.Issuers[policy.RoleAgent])] = true
	}
	if last := c.lapsed.Load(); last != nil && last.revision == l.revision && maps.Equal(last.accepted, l.accepted) &&
		!l.from.Before(last.from) && (last.until.IsZero() || !l.from.After(last.until)) {
		return last, nil
	}
	if err = c.scanCertificates(ctx, current, l); err == nil && len(l.names) > 0 {
		err = c.each(ctx, func(name string, row contactRecord, _ *mvcc.KV) (err error) {
			name = ascii.Lower(name)
			if rows, ok := l.names[name]; ok {
				l.names[name] = append(rows, row)
				l.revoked[row.Certificate], err = c.revoked(ctx, parseName(row.Certificate))
			}
			return err
		})
	}
	if err != nil {
		return nil, err
	}
	c.lapsed.Store(l)
	return l, nil
}

// scanCertificates sets the keys of l.names, and l.until.
func (c *AgentContacts) scanCertificates(ctx context.Context, current *CA, l *lapsedAgents) error {
	issuers, err := c.directory.revocable(ctx, current)
	if err != nil {
		return err
	}
	valid := map[string]bool{}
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
			if l.names[name] = nil; !l.accepted[issuer] || l.from.After(r.NotAfter) {
				return nil
			}
			cert := parseName(strings.TrimPrefix(string(kv.Key), caspace.IssuedRows))
			revoked, err := c.records.isRevoked(ctx, cert, renewalChainOf(cert, &issuedRecord{RenewalChain: r.Line}))
			if err != nil || revoked {
				return err
			}
			valid[name] = true
			delete(l.names, name)
			if l.until.IsZero() || r.NotAfter.Before(l.until) {
				l.until = r.NotAfter
			}
			return nil
		}))
		if err != nil {
			return err
		}
	}
	return nil
}
