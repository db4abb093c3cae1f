package access

import "slices"

// A revocation expires, but a Consul snapshot with the deleted token does not. A permanent record
// therefore holds the time of the first deletion, from which a restore can tell whether any revocation
// may have expired.

const (
	// firstDeletion is the key of that record. Its Until is endOfTime less the time of the deletion, so
	// it never expires, and of two such records the one with the later Until is again the safer.
	firstDeletion = "first-deletion"
	endOfTime     = 1 << 48
	// expiryMargin allows for the time until a restore is applied, and for the clock of another cluster.
	expiryMargin = 60 * 60 * 1000
)

// OfFirstDeletion reports whether r holds the time of the first deletion instead of an accessor ID.
func (r *Revocation) OfFirstDeletion() bool { return r.AccessorID == firstDeletion }

func firstDeletionAt(at int64) []Op {
	return []Op{{Verb: Import, Object: &Revocation{AccessorID: firstDeletion, Until: endOfTime - at}}}
}

// FirstDeletion returns the operations that must be applied before ch, or nil unless ch is the first
// deletion of a token. Delete cannot write the record, because earlier releases must get the same result
// from it.
func (v *View) FirstDeletion(ch *Change, now int64) []Op {
	switch {
	case Get[*Revocation](v, firstDeletion) != nil || !slices.ContainsFunc(ch.Ops, deletesTokens):
		return nil
	case v.Len(KindRevocation) > 0:
		return v.AssumeEarlierDeletions(false)
	}
	return firstDeletionAt(now)
}

// AssumeEarlierDeletions returns the operations that date the first deletion to the start of time, or
// nil unless an earlier release may have deleted tokens. That is the case if the store has revocations
// but no first deletion, and during an upgrade, because all revocations may have expired.
func (v *View) AssumeEarlierDeletions(upgrading bool) []Op {
	r := Get[*Revocation](v, firstDeletion)
	if r == nil && v.Len(KindRevocation) > 0 || upgrading && v.BootstrapIndex() != 0 && (r == nil || r.Until < endOfTime) {
		return firstDeletionAt(0)
	}
	return nil
}

// WithoutForgotten returns the imports in ch, which come from a snapshot that was taken at the given
// time, without the tokens whose revocation may have expired. These are all tokens that v lacks, if both
// the snapshot and the first deletion are older than the period of the token's class. now must not
// precede the time of the last entry. A later snapshot of another cluster, which has not deleted the
// token, restores it: omitting every old token would prevent migrations into a cluster in use.
func (v *View) WithoutForgotten(ch Change, taken, now int64) *Change {
	first := Get[*Revocation](v, firstDeletion)
	return v.withoutAbsent(ch, func(keep retention) bool {
		return first != nil && max(taken, endOfTime-first.Until)+keep.period <= now+expiryMargin
	})
}
