package access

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

// AssumeEarlierDeletions returns the operations that date the first deletion to the start of time,
// for a store that an earlier release has written. It returns nil if there is nothing to do.
func (v *View) AssumeEarlierDeletions() []Op {
	if r := Get[*Revocation](v, firstDeletion); v.BootstrapIndex() == 0 || r != nil && r.Until == endOfTime {
		return nil
	}
	return []Op{{Verb: Import, Object: &Revocation{AccessorID: firstDeletion, Until: endOfTime}}}
}

// WithoutForgotten returns the imports in ch, which come from a snapshot that was taken at the given
// time, without the tokens whose revocation may have expired. These are all tokens that v lacks, if both
// the snapshot and the first deletion are older than the period of the token's class. now must not
// precede the time of the last entry.
func (v *View) WithoutForgotten(ch Change, taken, now int64) *Change {
	first := Get[*Revocation](v, firstDeletion)
	return v.withoutAbsent(ch, func(keep retention) bool {
		return first != nil && max(taken, endOfTime-first.Until)+keep.period <= now+expiryMargin
	})
}
