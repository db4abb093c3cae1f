package access

import "slices"

const (
	hour = 60 * 60 * 1000
	day  = 24 * hour
)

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
	count, deletes := v.Len(KindRevocation), false
	for _, op := range ch.Ops {
		if op.Verb != Delete && op.Verb != Logout {
			continue
		}
		kind := op.Object.Kind()
		deletes = deletes || kind == KindToken || kind == KindAuthMethod
		if op.Verb == Delete && kind == KindToken && count < tokenRetention.limit && Get[*Revocation](v, op.Object.Key()) == nil {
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

// The record with the key expiredKey stands for all records that have expired. A record has only one
// time, so its Until is expiredPeriod after the time up to which records may have expired.
const (
	expiredKey    = "expired"
	expiredPeriod = 100 * 365 * day
)

// OfExpired reports whether r stands for the records that have expired.
func (r *Revocation) OfExpired() bool { return r.AccessorID == expiredKey }

// expiredUntil returns a time that follows the end of every record that has expired or is about to, or
// 0 if there is none. stored is false if the record expiredKey has an earlier time.
func (v *View) expiredUntil(now int64) (until int64, stored bool) {
	if r := Get[*Revocation](v, expiredKey); r != nil {
		until = r.Until - expiredPeriod
	}
	soon := now + hour // the entry that follows has a later time than now
	if until < soon {
		for found := range v.objects[KindRevocation].each {
			if expiry(found.Object) <= soon {
				return now + day, false // the extra time avoids a write for every expiry
			}
		}
	}
	return until, true
}

// Expiry returns the operations that remove expired objects. now must not precede the time of the last
// entry. Expire cannot write the record expiredKey, because earlier releases must get the same result
// from it.
func (v *View) Expiry(now int64) []Op {
	ops := []Op{{Verb: Expire}}
	if until, stored := v.expiredUntil(now); !stored {
		ops = append(ops, Op{Verb: Import, Object: &Revocation{AccessorID: expiredKey, Until: until + expiredPeriod}})
	}
	return ops
}

// WithoutForgotten returns the imports in ch, which come from a snapshot that was taken at the given
// time, without the tokens that may have been deleted since then under a record that has expired.
// These are all tokens that v lacks, if the snapshot is older than the period of their class.
func (v *View) WithoutForgotten(ch Change, taken, now int64) *Change {
	until, _ := v.expiredUntil(now)
	return v.withoutAbsent(ch, func(keep retention) bool { return until > 0 && taken <= until-keep.period })
}

// contains reports whether t is a current token. A new token may reuse the accessor ID of a deleted
// token, whose secret must stay revoked.
func (v *View) contains(t *Token) bool {
	live := Get[*Token](v, t.AccessorID)
	return live != nil && live.SecretID == t.SecretID
}
