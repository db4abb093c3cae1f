package authority

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// promptLines is the length up to which a revocation renews the full list at once. A longer one is left to RenewLongLists.
const promptLines = 10_000

// long reports whether the next full list of n has more than promptLines. The present one does not tell, after a restore or an import.
func (rl *CRLs) long(ctx context.Context, n *Named) (bool, error) {
	page, err := rl.o.Core.Range(ctx, rl.o.System, core.RangeRequest{
		Space: mvcc.SpaceCA, Serializable: true, Query: mvcc.Query{Span: revokedSpan(certs.KeyDigest(n.Certificate()), ""), CountOnly: true},
	})
	return page.Count > promptLines, err
}

// tryRenewCRL renews the lists after a revocation was committed. If that fails, Maintain does it later.
func (rl *CRLs) tryRenewCRL(ctx context.Context, n *Named) {
	if err := rl.renewShort(ctx, n); err != nil {
		rl.o.Log.Warn("the revocation list was not renewed; the next attempt is in a second", "authority", n.Name, "error", err)
	}
}

// renewShort renews what is due and takes no time: the delta list, and the full one unless it is long.
func (rl *CRLs) renewShort(ctx context.Context, n *Named) error {
	if n.Certificate() == nil || n.keyless {
		return nil
	}
	long, err := rl.long(ctx, n)
	switch {
	case err != nil:
	case long:
		_, err = rl.deltas(n).renew(ctx, false)
	default:
		err = rl.renewCRL(ctx, n)
	}
	return err
}

// RenewLongLists renews the full lists that Maintain leaves out. They take seconds each, so the leader calls it beside Maintain.
func (rl *CRLs) RenewLongLists(ctx context.Context) error {
	if rl.own.Root() == nil {
		return nil
	}
	all, err := rl.directory.all(ctx, true)
	errs := []error{err}
	for _, n := range all {
		if n.Certificate() == nil {
			continue
		}
		long, err := rl.long(ctx, n)
		if long {
			err = rl.renewCRL(ctx, n)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("the revocation list of %s: %w", n.Name, err))
		}
	}
	return errors.Join(errs...)
}

// renewCRL makes new lists if the present ones are due, or lack a revocation that this member has applied. It does not go on for later ones.
func (rl *CRLs) renewCRL(ctx context.Context, n *Named) error {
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
	return pkitypes.ErrMoved
}

// outdated reports whether half of the list's life is over, or it is from the future because a clock was ahead: clients refuse such a list, and with it
// every certificate.
func (r *listRecord) outdated(now time.Time) bool { return now.After(r.due()) || r.This.After(now) }

// renewOnce signs and commits the next full list, unless the present one is good and has the revocations up to a revision. It returns false if another
// member was faster.
func (rl *CRLs) renewOnce(ctx context.Context, n *Named, needed int64) (bool, error) {
	d, now := rl.deltas(n), rl.o.Now()
	if !now.Before(n.Certificate().NotAfter) {
		return true, nil // the authority's certificate has expired, so nobody needs the list any more
	}
	l, err := d.present(ctx, true)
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
	if delta != nil { // later delta lists may come meanwhile
		r = &listRecord{Number: delta.Number, Made: delta.Made, This: delta.This, Revision: delta.Revision, Changes: delta.Changes}
		conditions = []state.Compare{l.fullRow}
	}
	r.Freshest = freshest
	if err := rl.signList(ctx, n, r, n.CRLLife, rl.lines(ctx, d.issuer, r.Revision)); err != nil {
		return false, err
	}
	row, err := putJSON(listKey(d.issuer), r)
	if err != nil {
		return false, err
	}
	return rl.commit(ctx, rl.o.System, conditions, row)
}

// signList completes a list that has its number and dates.
func (rl *CRLs) signList(ctx context.Context, n *Named, r *listRecord, life time.Duration, lines certs.Lines) error {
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
	r.Capped, r.Anonymous = s.FeatureLevel >= cappedLevel, s.FeatureLevel >= anonymousLevel && len(n.Certificate().SubjectKeyId) == 0
	r.Signature, err = r.list(n).Sign(rl.o.Rand, key, func(each func(certs.Revocation) error) error {
		r.Count = 0
		return lines(func(line certs.Revocation) error { r.Count++; return each(line) })
	})
	return err
}

// LastRevocation returns a number that changes with every revocation by n, once this member has applied it.
func (rl *CRLs) LastRevocation(ctx context.Context, n *Named) (int64, error) {
	kv, err := rl.look(ctx, changedKey(certs.KeyDigest(n.Certificate())), true)
	return revisionOf(kv), err
}
