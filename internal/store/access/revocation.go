package access

import "slices"

const day = 24 * 60 * 60 * 1000

// retention says how the deletions of one class of tokens are recorded. The limit and the period
// affect the result of a change, so they must be the same on all members.
type retention struct {
	period int64 // how long a record is kept, in milliseconds
	limit  int   // no record is added to a store that has this many
	// overflow is the key of the record that stands for all deletions beyond the limit. It is not a
	// valid accessor ID in Consul's API.
	overflow string
}

var (
	tokenRetention = retention{period: 365 * day, limit: 200_000, overflow: "overflow"}
	// Workloads log in and out at a high rate, so half of the records are reserved for other tokens.
	loginRetention = retention{period: 7 * day, limit: 100_000, overflow: "overflow-login"}
)

func retentionOf(t *Token) retention {
	if t.AuthMethod != "" {
		return loginRetention
	}
	return tokenRetention
}

// revoke records that t is being deleted.
func (e *editor) revoke(t *Token) {
	keep := retentionOf(t)
	if t.ExpiredAt(e.now) || e.View.Len(KindRevocation) >= keep.limit {
		return
	}
	r := &Revocation{AccessorID: t.AccessorID, Until: e.now + keep.period}
	if t.Expires != 0 {
		r.Until = min(r.Until, t.Expires)
	}
	if earlier := Get[*Revocation](e.View, t.AccessorID); earlier != nil {
		r.Until = max(r.Until, earlier.Until)
	}
	e.store(r, nil)
}

func deletesTokens(op Op) bool {
	return (op.Verb == Delete || op.Verb == Logout) && (op.Object.Kind() == KindToken || op.Object.Kind() == KindAuthMethod)
}

// MissingRevocations returns the change that completes the record of the deletions in ch, so that no
// Consul snapshot can undo them. v is the result of ch. Delete cannot write these records, because
// earlier releases must get the same result from it.
//
// A token that did not exist gets a record, because one snapshot may have removed the token and
// another may contain it. A store that has reached a limit gets the overflow record of that limit.
func (v *View) MissingRevocations(ch *Change, now int64) (record Change) {
	add := func(key string, until int64) {
		record.Ops = append(record.Ops, Op{Verb: Import, Object: &Revocation{AccessorID: key, Until: until}})
	}
	count, deletes := v.Len(KindRevocation), slices.ContainsFunc(ch.Ops, deletesTokens)
	for _, op := range ch.Ops {
		if op.Verb == Delete && op.Object.Kind() == KindToken && count < tokenRetention.limit && Get[*Revocation](v, op.Object.Key()) == nil {
			add(op.Object.Key(), now+tokenRetention.period)
			count++
		}
	}
	for _, keep := range []retention{loginRetention, tokenRetention} {
		if r := Get[*Revocation](v, keep.overflow); deletes && count >= keep.limit && (r == nil || r.Until < now+keep.period) {
			add(keep.overflow, now+keep.period+day) // the extra day avoids a write for every deletion
		}
	}
	return record
}

// WithoutOverflowed returns the imports in ch without the tokens whose deletion an overflow record
// may stand for. These are all tokens of the record's class that v lacks.
func (v *View) WithoutOverflowed(ch Change) *Change {
	return v.withoutAbsent(ch, func(keep retention) bool { return Get[*Revocation](v, keep.overflow) != nil })
}

// withoutAbsent returns ch without the tokens that v lacks, in the classes that omit selects.
func (v *View) withoutAbsent(ch Change, omit func(retention) bool) *Change {
	ch.Ops = slices.DeleteFunc(slices.Clone(ch.Ops), func(op Op) bool {
		t, ok := op.Object.(*Token)
		return ok && omit(retentionOf(t)) && !v.contains(t)
	})
	return &ch
}

// contains reports whether t is a current token. A new token may reuse the accessor ID of a deleted
// token, whose secret must stay revoked.
func (v *View) contains(t *Token) bool {
	live := Get[*Token](v, t.AccessorID)
	return live != nil && live.SecretID == t.SecretID
}
