package mvcc

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"

	"holdfast.dev/holdfast/internal/base/diskspace"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Change is a single change to a key.
type Change struct {
	KV             // only Key and ModRevision are set for a deletion
	Sub     uint32 // zero-based position within the revision
	Deleted bool

	ValueLen int // length of the value; set only for the size function of History.Sizes
}

// History provides the readable history of a space in write order: each key as of the compact
// revision, the deletions at that revision, and every later change.
//
// Below the compact revision, rows are ordered only by key, so History sorts them.
type History struct {
	r         SortingReader
	id        SpaceID
	revision  int64
	compacted int64
	budget    int
}

// SortingReader is an engine or one of its snapshots.
type SortingReader interface {
	storage.Reader
	NewSorter(budget int) *storage.Sorter
}

// OpenHistory returns the history of a space in r, which must not change while the history is read.
func OpenHistory(r SortingReader, id SpaceID) (*History, error) {
	s, err := OpenSpace(r, id)
	if err != nil {
		return nil, err
	}
	return &History{r: r, id: id, revision: s.Revision(), compacted: s.CompactRevision(), budget: storage.SortBytes}, nil
}

// Changes calls f with each change. The change is valid only during the call.
func (h *History) Changes(ctx context.Context, f func(*Change) error) error {
	values, err := h.r.NewIter(storage.Span{})
	if err != nil {
		return err
	}
	// A small value is sorted with its key, because a seek for each value would miss the cache.
	var seek []byte
	keep := func(c *Change, dst []byte, brief bool) ([]byte, error) {
		dst = append(binary.AppendUvarint(dst, uint64(len(c.Key))), c.Key...)
		if brief || c.Deleted || c.ValueLen > maxSmallValue {
			return dst, nil
		}
		return append(appendHeader(dst, &record{mod: c.ModRevision, create: c.CreateRevision, version: c.Version, lease: c.Lease}), c.Value...), nil
	}
	w := historyWalk{History: h, ctx: ctx, keep: keep}
	w.yield = func(c *Change, kept []byte) error {
		keyLen, n := binary.Uvarint(kept)
		key, rest := kept[n:][:keyLen], kept[n+int(keyLen):]
		if c.Key = key; c.Deleted {
			return f(c)
		}
		if len(rest) > 0 {
			rec := record{mod: c.ModRevision}
			value, err := rec.decodeHeader(rest)
			if err != nil {
				return err
			}
			rec.value = value
			c.KV = rec.kv(key)
			return f(c)
		}
		seek = appendVersionKey(seek[:0], h.id, key, c.ModRevision, c.Sub)
		var rec record
		if err := lookup(values, &rec, seek, true); err != nil {
			return err
		}
		if rec.mod != c.ModRevision || rec.sub != c.Sub || !rec.live {
			return corrupt(tableVersions, "version missing")
		}
		c.KV = rec.kv(key)
		return f(c)
	}
	return cmp.Or(w.run(storage.Span{}), values.Close())
}

// Sizes calls f for each change, in the same order as Changes, with the value that size returned
// for it. The size function is called in arbitrary order and receives the whole change; f receives
// only the revision, Sub and Deleted. Large values are read only if withValues is set.
func (h *History) Sizes(ctx context.Context, withValues bool, size func(*Change) (int, error), f func(c *Change, size int) error) error {
	measure := func(c *Change, dst []byte, _ bool) ([]byte, error) {
		n, err := size(c)
		return binary.AppendUvarint(dst, uint64(n)), err
	}
	w := historyWalk{History: h, ctx: ctx, withValues: withValues, keep: measure, yield: func(c *Change, kept []byte) error {
		n, _ := binary.Uvarint(kept)
		return f(c, int(n))
	}}
	return w.run(storage.Span{})
}

// historyWalk calls yield for each change, in order, with the bytes that keep appended for it.
type historyWalk struct {
	*History
	ctx        context.Context
	withValues bool // the change that keep receives includes even a large value
	keep       func(c *Change, dst []byte, brief bool) ([]byte, error)
	yield      func(c *Change, kept []byte) error

	brief       bool // disk space is short, so keep should append as little as it can
	stamp, kept []byte
}

// run walks the changes whose log rows lie in span. A snapshot is most needed when the disk is full,
// so run then divides the span until each part can be sorted.
func (w *historyWalk) run(span storage.Span) error {
	sorter := w.r.NewSorter(w.budget)
	defer sorter.Close()
	var c Change
	yielded := false
	err := w.collect(sorter, span)
	if err == nil {
		err = sorter.Each(func(stamp, kept []byte) error {
			if yielded = true; w.ctx.Err() != nil {
				return context.Cause(w.ctx)
			}
			c = Change{Deleted: kept[0] == 1}
			c.ModRevision, c.Sub = rowStamp(stamp)
			return w.yield(&c, kept[1:])
		})
	}
	if yielded || !errors.Is(err, diskspace.ErrFull) {
		return err
	}
	middle := sorter.Middle()
	sorter.Close()
	w.brief = true
	if err := w.run(storage.Span{Start: span.Start, End: middle}); err != nil {
		return err
	}
	return w.run(storage.Span{Start: middle, End: span.End})
}

// cancelCheckRows is the number of rows read between checks for context cancellation.
const cancelCheckRows = 4096

// within reports whether a change lies in span, and sets w.stamp to its key.
func (w *historyWalk) within(span storage.Span, rev int64, sub uint32) bool {
	w.stamp = appendStampKey(w.stamp[:0], w.id, tableLog, rev, sub)
	return span.Contains(w.stamp)
}

// add passes the change of the last call of within to sorter.
func (w *historyWalk) add(sorter *storage.Sorter, c *Change) (err error) {
	if w.kept = append(w.kept[:0], 0); c.Deleted {
		w.kept[0] = 1
	}
	if w.kept, err = w.keep(c, w.kept, w.brief); err != nil {
		return err
	}
	return sorter.Add(w.stamp, w.kept)
}

// collect passes the changes in span to sorter.
func (w *historyWalk) collect(sorter *storage.Sorter, span storage.Span) error {
	it, err := w.r.NewIter(tableSpan(w.id, tableVersions))
	if err != nil {
		return err
	}
	var key []byte
	var c Change
	for steps, ok := 1, it.First(); ok; steps++ {
		if steps%cancelCheckRows == 0 && w.ctx.Err() != nil {
			return cmp.Or(context.Cause(w.ctx), it.Close())
		}
		row := it.Key()
		var rec record
		if err := readVersion(&rec, it, false); err != nil {
			return cmp.Or(err, it.Close())
		}
		// Of the versions up to the compact revision, only the latest matters. Deletions at that
		// revision are read from the log instead.
		if old := rec.mod <= w.compacted; w.within(span, rec.mod, rec.sub) && rec.mod <= w.revision && (rec.live || !old) {
			if w.withValues {
				if err := rec.loadValue(it); err != nil {
					return cmp.Or(err, it.Close())
				}
			}
			key = userKey(key[:0], row)
			c = Change{KV: rec.kv(key), Sub: rec.sub, Deleted: !rec.live, ValueLen: rec.valueLen}
			if err := w.add(sorter, &c); err != nil {
				return cmp.Or(err, it.Close())
			}
		}
		if rec.mod <= w.compacted {
			ok = it.NextPrefix()
		} else {
			ok = it.Next()
		}
	}
	if err := it.Close(); err != nil {
		return err
	}
	return w.collectDeleted(sorter, span)
}

// collectDeleted adds the deletions at the compact revision. A watch may start at the compact
// revision, but the tombstones of these deletions may already have been swept.
func (w *historyWalk) collectDeleted(sorter *storage.Sorter, span storage.Span) error {
	if w.compacted < 0 {
		return nil
	}
	it, err := w.r.NewIter(storage.Span{
		Start: appendStampKey(nil, w.id, tableLog, w.compacted, 0), End: appendStampKey(nil, w.id, tableLog, w.compacted+1, 0),
	})
	if err != nil {
		return err
	}
	for ok := it.First(); ok && err == nil; ok = it.Next() {
		var row logRow
		if err = row.decode(it.Key(), it.Value()); err == nil && row.deleted && w.within(span, row.rev, row.sub) {
			err = w.add(sorter, &Change{Key: row.key, ModRevision: row.rev, Sub: row.sub, Deleted: true})
		}
	}
	return cmp.Or(err, it.Close())
}
