// Package undo compares an earlier state of some keys with the current state, and writes the
// differences back. The earlier state comes from the cluster's history or from a backup.
//
// Each pass reads both states in key order and holds one page of each, so its memory does not grow
// with the data. The current state is read at a fixed revision, so Apply acts on what Preview counted.
package undo

import (
	"bytes"
	"cmp"
	"context"
	"slices"

	"holdfast.dev/holdfast/internal/api/admintypes"
)

// batchBytes is the size of keys and values above which a change starts a new request.
const batchBytes = 1 << 20

// A Source returns the page of the keys in a scope that follows the key after.
type Source func(ctx context.Context, scope admintypes.UndoScope, after []byte) (admintypes.UndoPage, error)

// Job describes one undo.
type Job struct {
	Keyspace string
	// Selectors are written in this order, so that owners can precede their dependents. A key belongs
	// to the first selector that selects it.
	Selectors []Selector
	// PartialNames lets a prefix select its siblings; see Selector.
	PartialNames bool

	Then, Now Source
	Since     int64 // a key that was written after this revision is skipped
	Oldest    int64 // the oldest revision that Then or Now reads from the cluster

	admintypes.UndoActions // deleted keys are always restored

	Write    func(context.Context, admintypes.UndoWrite) (admintypes.UndoResult, error)
	Progress func(keys int64) // called with the number of keys just compared

	parts []admintypes.UndoPart // the sizes that Preview has found
}

// Differences counts the keys by what has happened to them.
type Differences struct {
	Deleted   int64 `json:"deleted"`
	Changed   int64 `json:"changed"`
	Created   int64 `json:"created"`
	Unchanged int64 `json:"unchanged"`
	// The following keys differ too, but are never written.
	Leased int64 `json:"leased"` // they had or have a lease or a session
	Newer  int64 `json:"newer"`  // they were written after Job.Since
}

// Plan is the result of Preview.
type Plan struct {
	Found     Differences
	Writes    int64      // the number of keys that Apply would write or delete
	Unmatched []Selector // the selectors without a key, then or now
}

// Preview counts the differences. It returns a *SiblingError if a prefix has a sibling that the caller
// may have meant to write.
func (j *Job) Preview(ctx context.Context) (Plan, error) {
	var plan Plan
	j.parts = nil
	for i, s := range j.Selectors {
		var sizes tally
		matched, err := j.compare(ctx, i, &plan.Found, func(c admintypes.UndoChange, quotas [][]byte) error {
			plan.Writes++
			sizes.add(c, quotas)
			return nil
		})
		if err != nil {
			return Plan{}, err
		}
		j.parts = append(j.parts, sizes.parts...)
		if !matched && !slices.Contains(plan.Unmatched, s) {
			plan.Unmatched = append(plan.Unmatched, s)
		}
	}
	return plan, nil
}

// Apply writes the differences back. After an error, the result omits the request that failed, which
// may have been applied in part.
func (j *Job) Apply(ctx context.Context) (total admintypes.UndoResult, err error) {
	// Other writes may have used up the room while the caller waited for a confirmation.
	if err := j.CheckSpace(ctx); err != nil {
		return total, err
	}

	for i, s := range j.Selectors {
		b := batch{job: j, total: &total, scope: j.Scope(s)}
		add := func(c admintypes.UndoChange, _ [][]byte) error { return b.add(ctx, c) }
		if _, err := j.compare(ctx, i, new(Differences), add); err != nil {
			return total, err
		}
		if err := b.flush(ctx); err != nil {
			return total, err
		}
	}
	return total, nil
}

// compare adds the keys that belong to the selector with index i to d, and calls change for each key
// that must be written, with the prefixes within the selector that have a quota. It reports whether the
// selector has a key, including those of earlier selectors.
func (j *Job) compare(ctx context.Context, i int, d *Differences, change func(c admintypes.UndoChange, quotas [][]byte) error) (matched bool, err error) {
	s := j.Selectors[i]
	earlier := cursor{source: j.Then, scope: j.Scope(s)}
	current := cursor{source: j.Now, scope: j.Scope(s)}
	for {
		then, now, err := nextKey(ctx, &earlier, &current)
		if err != nil || then == nil && now == nil {
			return matched, err
		}
		j.Progress(1)
		key := cmp.Or(then, now).Key

		if !j.selects(key, s) {
			_, differs := j.classify(then, now, new(Differences))
			if differs && !j.selects(key, j.Selectors...) {
				return matched, &SiblingError{Prefix: s.Key, Sibling: s.nameIn(key)}
			}
			continue
		}
		matched = true
		if j.selects(key, j.Selectors[:i]...) {
			continue
		}

		if c, wanted := j.classify(then, now, d); wanted {
			if err := change(c, current.quotas); err != nil {
				return matched, err
			}
		}
	}
}

// nextKey returns both versions of the next key, and moves past it. A version is nil if the key does not
// exist in that state, and both are nil at the end.
func nextKey(ctx context.Context, earlier, current *cursor) (then, now *admintypes.UndoKey, err error) {
	if then, err = earlier.peek(ctx); err != nil {
		return nil, nil, err
	}
	if now, err = current.peek(ctx); err != nil {
		return nil, nil, err
	}

	if then != nil && now != nil {
		switch bytes.Compare(then.Key, now.Key) {
		case -1:
			now = nil
		case 1:
			then = nil
		}
	}
	earlier.pass(then)
	current.pass(now)
	return then, now, nil
}

// classify counts one key, and returns the change that undoes its difference. A version is nil if the
// key does not exist in that state.
func (j *Job) classify(then, now *admintypes.UndoKey, d *Differences) (c admintypes.UndoChange, wanted bool) {
	inBoth := then != nil && now != nil
	switch {
	case inBoth && then.Flags == now.Flags && bytes.Equal(then.Value, now.Value):
		d.Unchanged++
	case then != nil && then.Leased, now != nil && now.Leased:
		d.Leased++ // without its lease, the key of a lock would stay forever
	case now != nil && now.Modified > j.Since:
		d.Newer++
	case inBoth:
		d.Changed++
		return admintypes.UndoChange{Key: then.Key, Value: then.Value, Flags: then.Flags, Modified: now.Modified}, j.RevertChanged
	case then != nil:
		d.Deleted++
		return admintypes.UndoChange{Key: then.Key, Value: then.Value, Flags: then.Flags}, true
	default:
		d.Created++
		return admintypes.UndoChange{Key: now.Key, Delete: true, Modified: now.Modified}, j.DeleteCreated
	}
	return c, false
}

// cursor reads the keys in a scope from a Source.
type cursor struct {
	source Source
	scope  admintypes.UndoScope
	after  []byte
	keys   []admintypes.UndoKey // the rest of the current page
	last   bool                 // no page follows
	quotas [][]byte             // see UndoPage.Quotas
}

// peek returns the next key, or nil at the end.
func (c *cursor) peek(ctx context.Context) (*admintypes.UndoKey, error) {
	if len(c.keys) == 0 && !c.last {
		page, err := c.source(ctx, c.scope, c.after)
		if err != nil {
			return nil, err
		}
		c.keys, c.last = page.Keys, !page.More
		c.quotas = append(c.quotas, page.Quotas...)
	}
	if len(c.keys) == 0 {
		return nil, ctx.Err()
	}
	return &c.keys[0], nil
}

// pass moves past k, which is nil or the result of peek.
func (c *cursor) pass(k *admintypes.UndoKey) {
	if k != nil {
		c.after, c.keys = k.Key, c.keys[1:]
	}
}

// batch collects the changes of one request.
type batch struct {
	job     *Job
	total   *admintypes.UndoResult
	scope   admintypes.UndoScope
	changes []admintypes.UndoChange
	bytes   int
}

// requestBytes returns what a change counts toward the limits of a request.
func requestBytes(c admintypes.UndoChange) int { return len(c.Key) + len(c.Value) }

func (b *batch) add(ctx context.Context, c admintypes.UndoChange) error {
	size := requestBytes(c)
	if size > admintypes.MaxUndoBytes {
		b.total.TooLarge++
		return nil
	}
	if len(b.changes) == admintypes.MaxUndoChanges || b.bytes+size > batchBytes {
		if err := b.flush(ctx); err != nil {
			return err
		}
	}
	b.changes, b.bytes = append(b.changes, c), b.bytes+size
	return nil
}

func (b *batch) flush(ctx context.Context) error {
	if len(b.changes) == 0 {
		return nil
	}
	r, err := b.job.Write(ctx, admintypes.UndoWrite{UndoScope: b.scope, Since: b.job.Since, Changes: b.changes, Revision: b.job.Oldest})
	if err != nil {
		return err
	}

	b.total.Restored += r.Restored
	b.total.Reverted += r.Reverted
	b.total.Deleted += r.Deleted
	b.total.Conflicts += r.Conflicts
	b.total.TooLarge += r.TooLarge
	b.changes, b.bytes = nil, 0
	return nil
}
