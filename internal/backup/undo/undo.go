// Package undo compares an earlier state of some prefixes with the current state, and writes the
// differences back. The earlier state comes from the cluster's history or from a backup.
//
// Each pass reads both states in key order and holds one page of each, so its memory does not grow
// with the data. The current state is read at a fixed revision, so Apply acts on what Preview counted.
package undo

import (
	"bytes"
	"context"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/admintypes"
)

// batchBytes is the size of keys and values above which a change starts a new request.
const batchBytes = 1 << 20

// A Source returns the page of the keys with a prefix that follows the key after.
type Source func(ctx context.Context, prefix, after []byte) (admintypes.UndoPage, error)

// Job describes one undo.
type Job struct {
	Prefixes  []string
	Then, Now Source
	Since     int64 // a key that was written after this revision is skipped

	RevertChanged, DeleteCreated bool // deleted keys are always restored

	Write    func(context.Context, admintypes.UndoWrite) (admintypes.UndoResult, error)
	Progress func(keys int64) // called with the number of keys just compared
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

// Distinct returns the sorted prefixes that no other prefix contains.
func Distinct(prefixes []string) (distinct []string) {
	for _, p := range slices.Sorted(slices.Values(prefixes)) {
		if len(distinct) == 0 || !strings.HasPrefix(p, distinct[len(distinct)-1]) {
			distinct = append(distinct, p)
		}
	}
	return distinct
}

// Preview counts the differences, and the keys that Apply would write or delete.
func (j *Job) Preview(ctx context.Context) (d Differences, writes int64, err error) {
	for _, prefix := range Distinct(j.Prefixes) {
		err := j.compare(ctx, []byte(prefix), &d, func(admintypes.UndoChange) error {
			writes++
			return nil
		})
		if err != nil {
			return Differences{}, 0, err
		}
	}
	return d, writes, nil
}

// Apply writes the differences back. After an error, the result omits the request that failed, which
// may have been applied in part.
func (j *Job) Apply(ctx context.Context) (total admintypes.UndoResult, err error) {
	for _, prefix := range Distinct(j.Prefixes) {
		b := batch{job: j, total: &total, prefix: []byte(prefix)}
		if err := j.compare(ctx, b.prefix, new(Differences), func(c admintypes.UndoChange) error { return b.add(ctx, c) }); err != nil {
			return total, err
		}
		if err := b.flush(ctx); err != nil {
			return total, err
		}
	}
	return total, nil
}

// compare adds the keys with a prefix to d, and calls change for each key that must be written.
func (j *Job) compare(ctx context.Context, prefix []byte, d *Differences, change func(admintypes.UndoChange) error) error {
	earlier, current := cursor{source: j.Then, prefix: prefix}, cursor{source: j.Now, prefix: prefix}
	for {
		then, err := earlier.peek(ctx)
		if err != nil {
			return err
		}
		now, err := current.peek(ctx)
		if err != nil || then == nil && now == nil {
			return err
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
		j.Progress(1)
		if c, wanted := j.classify(then, now, d); wanted {
			if err := change(c); err != nil {
				return err
			}
		}
	}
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

// cursor reads the keys with a prefix from a Source.
type cursor struct {
	source        Source
	prefix, after []byte
	keys          []admintypes.UndoKey // the rest of the current page
	last          bool                 // no page follows
}

// peek returns the next key, or nil at the end.
func (c *cursor) peek(ctx context.Context) (*admintypes.UndoKey, error) {
	if len(c.keys) == 0 && !c.last {
		page, err := c.source(ctx, c.prefix, c.after)
		if err != nil {
			return nil, err
		}
		c.keys, c.last = page.Keys, !page.More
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
	prefix  []byte
	changes []admintypes.UndoChange
	bytes   int
}

func (b *batch) add(ctx context.Context, c admintypes.UndoChange) error {
	size := len(c.Key) + len(c.Value)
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
	r, err := b.job.Write(ctx, admintypes.UndoWrite{Prefix: b.prefix, Since: b.job.Since, Changes: b.changes})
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
