package authority

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/pki/certindex"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// renewalChainRecord is the row of a renewal chain, which consists of a certificate and all of its
// successive renewals. The row is created by the first renewal. Anyone who had the key of a
// certificate in the chain could have renewed that certificate, so revoking one certificate revokes
// the whole chain.
type renewalChainRecord struct {
	Ended bool              `json:"ended,omitempty"` // no certificate in the chain can be renewed
	Live  []liveCertificate `json:"live,omitempty"`  // renewals, even if revoked; a renewal removes expired entries
	// Compromised is true if the chain was revoked with the reason keyCompromise. An import then blocks
	// the keys of renewals that another cluster has issued.
	Compromised bool `json:"compromised,omitempty"`

	name     string
	revision int64
}

// end marks the chain as revoked for the given reason. The renewals stay listed, so that a later
// keyCompromise can block their keys.
func (l *renewalChainRecord) end(reason int) {
	l.Ended, l.Compromised = true, l.Compromised || reason == reasonCompromised
}

// endWith ends the chain if r, the revocation of one of its certificates, implies that. r may be nil.
func (l *renewalChainRecord) endWith(r *revokedRecord) {
	if r != nil && r.Reason != reasonSuperseded {
		l.end(r.Reason)
	}
}

// hasEnded reports whether end(reason) would change nothing.
func (l *renewalChainRecord) hasEnded(reason int) bool {
	return l.Ended && (l.Compromised || reason != reasonCompromised)
}

type liveCertificate struct {
	Issuer   string    `json:"issuer"`
	Serial   string    `json:"serial"`
	NotAfter time.Time `json:"notAfter"`
}

func renewalChainKey(name string) []byte { return []byte(caspace.RenewalChainRows + name) }

// renewalChainOf returns the name of a certificate's renewal chain, which is the ISSUER/SERIAL of the first
// certificate in the chain.
func renewalChainOf(c policy.Certificate, r *issuedRecord) string {
	return cmp.Or(r.RenewalChain, nameText(c))
}

// sequenceOf returns the sequence of r, whose row is kv.
func sequenceOf(kv *mvcc.KV, r *issuedRecord) certindex.Sequence {
	if r.RenewalChain == "" { // the first certificate may be backdated by less than its renewals
		return certindex.Sequence{}
	}
	return certindex.Sequence{Issued: r.NotBefore.Unix(), Revision: kv.CreateRevision}
}

// sequence is like sequenceOf, but reads the row from this member's local state. A certificate
// without a record counts as the first.
func (rs *records) sequence(ctx context.Context, c policy.Certificate) (certindex.Sequence, error) {
	kv, err := rs.space.Get(ctx, issuedKey(c.Issuer, c.Serial), true)
	if err != nil || kv == nil {
		return certindex.Sequence{}, err
	}
	var r issuedRecord
	err = caspace.Decode(kv, &r)
	return sequenceOf(kv, &r), err
}

// chain reads the row of a renewal chain. The result has revision 0 if the row does not exist because
// the certificate was never renewed.
func (rs *records) chain(ctx context.Context, name string, serializable bool) (l *renewalChainRecord, err error) {
	l = &renewalChainRecord{name: name}
	l.revision, err = rs.space.Load(ctx, renewalChainKey(name), serializable, l)
	return l, err
}

// chainName returns the name of a certificate's renewal chain, or "" if the certificate has no record.
// It reads this member's local state.
func (rs *records) chainName(ctx context.Context, c policy.Certificate) (string, error) {
	r, err := rs.issued(ctx, c, true)
	if errors.Is(err, pkitypes.ErrNoSuchCertificate) {
		return "", nil
	} else if err != nil {
		return "", err
	}
	return renewalChainOf(c, r), nil
}

// chainRecords returns the records of the first certificate and the live renewals in a renewal chain.
// It reads this member's local state.
func (rs *records) chainRecords(ctx context.Context, name string) (map[policy.Certificate]*issuedRecord, error) {
	l, err := rs.chain(ctx, name, true)
	if err != nil {
		return nil, err
	}
	found := map[policy.Certificate]*issuedRecord{}
	for _, c := range l.certificates() {
		if r, err := rs.issued(ctx, c, true); err == nil {
			found[c] = r
		} else if !errors.Is(err, pkitypes.ErrNoSuchCertificate) {
			return nil, err
		}
	}
	return found, nil
}

// isRevoked reports whether a certificate or its renewal chain is revoked in this member's local
// state.
func (rs *records) isRevoked(ctx context.Context, c policy.Certificate, chain string) (bool, error) {
	if kv, err := rs.space.Get(ctx, state.RevokedKey(c), true); err != nil || kv != nil {
		return kv != nil, err
	}
	l, err := rs.chain(ctx, chain, true)
	return err == nil && l.Ended, err
}

// certificates returns the first certificate of the chain and its live renewals.
func (l *renewalChainRecord) certificates() []policy.Certificate {
	all := []policy.Certificate{parseName(l.name)}
	for _, c := range l.Live {
		all = append(all, policy.Certificate{Issuer: c.Issuer, Serial: c.Serial})
	}
	return all
}

// dropExpired removes expired certificates from the chain.
func (l *renewalChainRecord) dropExpired(now time.Time) {
	l.Live = slices.DeleteFunc(l.Live, func(c liveCertificate) bool { return now.After(c.NotAfter) })
}

// allowsRenewal reports whether certificates issued by n can be renewed by their holders.
// Certificates of a previous generation are also renewable, except for member certificates, which
// are reissued instead.
func (n *CA) allowsRenewal() bool { return n.certify || n.former && n.role != policy.RoleMember }

// reasonSuperseded is the RFC 5280 reason for a certificate that has been replaced. With this
// reason, the rest of the renewal chain is not revoked.
const reasonSuperseded = 4

// revokeChains extends the targets of a revocation with the valid certificates in their renewal
// chains, and returns the rows that prevent further renewals. The returned conditions fail if a
// renewal commits first.
func (rs *records) revokeChains(ctx context.Context, n *CA, issuer string, targets []revocationTarget, reason int) ([]revocationTarget, []state.Compare, []*state.Put, error) {
	if reason == reasonSuperseded || !n.allowsRenewal() {
		return targets, nil, nil, nil
	}
	all := slices.Clone(targets)
	var conditions []state.Compare
	var puts []*state.Put
	seen := map[string]bool{}
	for _, v := range targets {
		name := renewalChainOf(policy.Certificate{Issuer: cmp.Or(v.issuer, issuer), Serial: v.serial}, &v.record)
		if seen[name] {
			continue
		}
		seen[name] = true
		l, err := rs.chain(ctx, name, false)
		if err != nil {
			return nil, nil, nil, err
		}
		conditions = append(conditions, caspace.Unchanged(renewalChainKey(name), l.revision))
		if l.revision == 0 { // if there were no renewals, a revocation row is sufficient
			if v.existing == nil && !v.expired {
				continue
			}
			l.endWith(v.existing)
		}
		if l.hasEnded(reason) {
			continue
		}
		if all, err = rs.addChainCertificates(ctx, l, all, reason); err != nil {
			return nil, nil, nil, err
		}
		l.end(reason)
		row, err := putJSON(renewalChainKey(name), l)
		if err != nil {
			return nil, nil, nil, err
		}
		puts = append(puts, row)
	}
	return all, conditions, puts, nil
}

// addChainCertificates appends the unexpired, unrevoked certificates of a renewal chain to the
// targets. For a compromise, it includes the revoked certificates, whose keys must be blocked too.
func (rs *records) addChainCertificates(ctx context.Context, l *renewalChainRecord, targets []revocationTarget, reason int) ([]revocationTarget, error) {
	for _, c := range l.certificates() { // after a rotation, some of them were issued by the CA's previous key
		if slices.ContainsFunc(targets, func(v revocationTarget) bool { return v.serial == c.Serial }) {
			continue
		}
		r, err := rs.issued(ctx, c, false)
		if errors.Is(err, pkitypes.ErrNoSuchCertificate) { // issued by a previous key, which an exported CA does not include
			continue
		}
		if err != nil {
			return nil, err
		}
		old, err := rs.revocation(ctx, c.Issuer, c.Serial)
		if err != nil {
			return nil, err
		}
		if old == nil && !rs.o.Now().After(r.NotAfter) || old != nil && reason == reasonCompromised {
			targets = append(targets, revocationTarget{serial: c.Serial, record: *r, issuer: c.Issuer, existing: old})
		}
	}
	return targets, nil
}
