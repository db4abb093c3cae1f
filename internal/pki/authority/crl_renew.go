package authority

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// maxSmallCRLEntries is the maximum size of a full CRL, in entries, that is renewed immediately
// after a revocation. RenewLargeCRLs renews larger CRLs.
const maxSmallCRLEntries = 10_000

// isLarge reports whether the next full CRL of n will have more than maxSmallCRLEntries entries. It
// counts the revocations, because the current CRL may be incomplete after a restore or an import.
func (rl *CRLs) isLarge(ctx context.Context, n *CA) (bool, error) {
	// Unlike CountOnly, a query with a limit consults the count index only if the limit is
	// exceeded. Most CAs have no revocations, and the index scans neighboring rows even for an
	// empty span.
	page, err := rl.space.Range(ctx, mvcc.Query{Span: revokedSpan(certs.KeyDigest(n.Certificate()), ""), KeysOnly: true, Limit: 16}, true)
	return page.Count > maxSmallCRLEntries, err
}

// tryRenewCRL renews the CRLs after a revocation has been committed. If it fails, Maintain retries
// later.
func (rl *CRLs) tryRenewCRL(ctx context.Context, n *CA) {
	if err := rl.renewSmall(ctx, n); err != nil {
		rl.o.Log.Warn("failed to renew the CRL; retrying in a second", "authority", n.Name, "error", err)
	}
}

// renewSmall renews the CRLs that are due and cheap to sign: the delta CRL, and the full CRL unless
// it is large.
func (rl *CRLs) renewSmall(ctx context.Context, n *CA) error {
	if n.Certificate() == nil || n.keyless {
		return nil
	}
	long, err := rl.isLarge(ctx, n)
	switch {
	case err != nil:
	case long:
		_, err = rl.deltas(n).renew(ctx, false)
	default:
		err = rl.renewCRL(ctx, n)
	}
	return err
}

// RenewLargeCRLs renews the large full CRLs that Maintain skips. Signing a large CRL takes several
// seconds, so the leader runs RenewLargeCRLs concurrently with Maintain.
func (rl *CRLs) RenewLargeCRLs(ctx context.Context) error {
	if rl.own.Root() == nil {
		return nil
	}
	all, err := rl.directory.all(ctx, true)
	errs := []error{err}
	for _, n := range all {
		if n.Certificate() == nil {
			continue
		}
		long, err := rl.isLarge(ctx, n)
		if long {
			err = rl.renewCRL(ctx, n)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("renew the CRL of %s: %w", n.Name, err))
		}
	}
	return errors.Join(errs...)
}

// renewCRL signs new CRLs if the current CRLs are due or are missing a revocation that this member
// has applied. Revocations that arrive during the call do not trigger another renewal.
func (rl *CRLs) renewCRL(ctx context.Context, n *CA) error {
	if n.Certificate() == nil || n.Name == rootName {
		return nil
	}
	needed, err := rl.LastRevocation(ctx, n)
	if err != nil {
		return err
	}
	for range 5 {
		done, err := rl.renewOnce(ctx, n, needed)
		if err != nil {
			return err
		}
		if done {
			_, err = rl.deltas(n).renew(ctx, false)
			return err
		}
	}
	return pkitypes.ErrConcurrentChange
}

// outdated reports whether half of the CRL's lifetime has passed, or whether the CRL is dated in
// the future because a clock was ahead. Clients reject a future CRL, and therefore reject every
// certificate of the CA.
func (r *crlRecord) outdated(now time.Time) bool { return now.After(r.renewAt()) || r.This.After(now) }

// renewOnce signs and commits the next full CRL, unless the current CRL is up to date and includes
// the revocations up to the revision needed. It returns false if another member committed a CRL
// first.
func (rl *CRLs) renewOnce(ctx context.Context, n *CA, needed int64) (bool, error) {
	d, now := rl.deltas(n), rl.o.Now()
	if !now.Before(n.Certificate().NotAfter) {
		return true, nil // the CA certificate has expired, so the CRL is no longer needed
	}
	l, err := d.readState(ctx, true)
	if err != nil {
		return false, err
	}
	freshest, err := d.addresses(ctx)
	if err != nil {
		return false, err
	}
	if r := l.full; r != nil && r.Revision >= needed && r.Number > l.imported.Number && !r.outdated(rl.o.Now()) && slices.Equal(r.Freshest, freshest) {
		return true, nil
	}
	delta, err := d.renew(ctx, true)
	if err != nil {
		return false, err
	}
	r, conditions := l.next(now), []state.Compare{l.fullRow, l.deltaRow}
	if delta != nil { // newer delta CRLs may be committed in the meantime
		r = &crlRecord{Number: delta.Number, Made: delta.Made, This: delta.This, Revision: delta.Revision, Changes: delta.Changes}
		conditions = []state.Compare{l.fullRow}
	}
	r.Freshest, r.Cutoff = freshest, rl.cutoff(ctx, n, l.full)
	if err := rl.signCRL(ctx, n, r, n.CRLLife, rl.entries(ctx, d.issuer, r)); err != nil {
		return false, err
	}
	return rl.commitJSON(ctx, rl.o.System, crlKey(d.issuer), r, conditions...)
}

// minCRLRetention is the minimum time for which CRLs list a certificate after it has expired.
const minCRLRetention = 400 * 24 * time.Hour

// cutoff returns the cutoff of the full CRL that follows previous. An entry must have appeared on a CRL
// after its certificate expired (RFC 5280, section 3.3). It also stays while the certificate could be
// renewed, because a restore takes revocations from CRLs.
func (rl *CRLs) cutoff(ctx context.Context, n *CA, previous *crlRecord) time.Time {
	if previous == nil {
		return time.Time{}
	}
	at := rl.agreedTime()
	if at.IsZero() || rl.requireLevel(ctx, state.LifetimeLevel) != nil {
		return previous.Cutoff
	}
	if previous.This.Before(at) {
		at = previous.This
	}
	return at.Add(-max(minCRLRetention, n.Policy.RenewableUntil(at).Sub(at))).UTC()
}

// signCRL completes and signs a CRL record whose number and issue date are already set.
func (rl *CRLs) signCRL(ctx context.Context, n *CA, r *crlRecord, life time.Duration, lines certs.Entries) error {
	// Accept may have replaced the certificate between the reads of n and of r.Revision. A CRL with
	// the previous key identifier would then count as current, but no member could reproduce it.
	if n.Mode == pkitypes.ModeExternal {
		current, err := rl.directory.lookup(ctx, n.Name, true)
		if err != nil {
			return err
		}
		if c := current.Certificate(); c != nil && certs.KeyDigest(c) == certs.KeyDigest(n.Certificate()) {
			n = current
		}
	}
	key, err := rl.signers.signer(ctx, n)
	if err != nil {
		return err
	}
	s, err := rl.o.Core.Status(ctx, rl.o.System)
	if err != nil {
		return err
	}
	if r.Next = r.Made.Add(life); r.Next.After(n.Certificate().NotAfter) {
		r.Next = n.Certificate().NotAfter.UTC()
	}
	r.Hash = n.Policy.MinHash
	r.Capped, r.Anonymous = s.FeatureLevel >= cappedLevel, s.FeatureLevel >= omitKeyIDLevel && len(n.Certificate().SubjectKeyId) == 0
	r.Signature, err = r.template(n).Sign(rl.o.Rand, key, func(each func(certs.Revocation) error) error {
		r.Count = 0
		return lines(func(line certs.Revocation) error { r.Count++; return each(line) })
	})
	return err
}

// LastRevocation returns a number that changes whenever this member applies a revocation by n.
func (rl *CRLs) LastRevocation(ctx context.Context, n *CA) (int64, error) {
	kv, err := rl.space.Get(ctx, changedKey(certs.KeyDigest(n.Certificate())), true)
	return caspace.Revision(kv), err
}
