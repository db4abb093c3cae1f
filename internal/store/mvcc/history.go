package mvcc

import (
	"cmp"
	"context"
	"encoding/binary"
	"slices"

	"holdfast.dev/holdfast/internal/store/storage"
)

// historyBudget is the memory budget for one scan of a History, not counting the largest change.
const historyBudget = 32 << 20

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
// Below the compact revision, rows are ordered only by key, and they may not fit in memory. History
// therefore scans them repeatedly. Each pass collects as many of the next changes as fit in the
// memory budget.
type History struct {
	r         storage.Reader
	id        SpaceID
	revision  int64
	compacted int64
	budget    int
}

// OpenHistory returns the history of a space in r, which must not change while the history is read.
func OpenHistory(r storage.Reader, id SpaceID) (*History, error) {
	s, err := OpenSpace(r, id)
	if err != nil {
		return nil, err
	}
	return &History{r: r, id: id, revision: s.Revision(), compacted: s.CompactRevision(), budget: historyBudget}, nil
}

// Changes calls f with each change. The change is valid only during the call.
func (h *History) Changes(ctx context.Context, f func(*Change) error) error {
	values, err := h.r.NewIter(storage.Span{})
	if err != nil {
		return err
	}
	var seek []byte
	keep := func(c *Change, key []byte) ([]byte, error) { return append(key, c.Key...), nil }
	err = h.walk(ctx, keep, false, func(c *Change, key []byte) error {
		c.Key = key
		if c.Deleted {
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
	})
	return cmp.Or(err, values.Close())
}

// Sizes calls f for each change, in the same order as Changes, with the value that size returned
// for it. The size function is called in arbitrary order and receives the whole change; f receives
// only the revision, Sub and Deleted. Large values are read only if withValues is set.
func (h *History) Sizes(ctx context.Context, withValues bool, size func(*Change) (int, error), f func(c *Change, size int) error) error {
	measure := func(c *Change, dst []byte) ([]byte, error) {
		n, err := size(c)
		return binary.AppendUvarint(dst, uint64(n)), err
	}
	return h.walk(ctx, measure, withValues, func(c *Change, kept []byte) error {
		n, _ := binary.Uvarint(kept)
		return f(c, int(n))
	})
}

// walk calls f for each change, in order, with the bytes that keep appended for it. The change that
// keep receives may lack its value unless withValues is set.
func (h *History) walk(ctx context.Context, keep func(c *Change, dst []byte) ([]byte, error), withValues bool, f func(c *Change, kept []byte) error) error {
	w := window{budget: h.budget}
	var c Change
	for {
		if err := h.collect(ctx, &w, keep, withValues); err != nil {
			return err
		}
		w.sort()
		for _, e := range w.entries {
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			kept, deleted := w.kept(e)
			c = Change{KV: KV{ModRevision: e.rev}, Sub: e.sub, Deleted: deleted}
			if err := f(&c, kept); err != nil {
				return err
			}
		}
		if !w.next() {
			return nil
		}
	}
}

// cancelCheckRows is the number of rows read between checks for context cancellation.
const cancelCheckRows = 4096

// collect fills w with the next changes.
func (h *History) collect(ctx context.Context, w *window, keep func(c *Change, dst []byte) ([]byte, error), withValues bool) error {
	it, err := h.r.NewIter(tableSpan(h.id, tableVersions))
	if err != nil {
		return err
	}
	var key []byte
	var c Change
	for steps, ok := 1, it.First(); ok; steps++ {
		if steps%cancelCheckRows == 0 && ctx.Err() != nil {
			return cmp.Or(context.Cause(ctx), it.Close())
		}
		row := it.Key()
		var rec record
		if err := readVersion(&rec, it, false); err != nil {
			return cmp.Or(err, it.Close())
		}
		// Of the versions up to the compact revision, only the latest matters. Deletions at that
		// revision are read from the log instead.
		if old := rec.mod <= h.compacted; w.wants(rec.mod, rec.sub) && rec.mod <= h.revision && (rec.live || !old) {
			if withValues {
				if err := rec.loadValue(it); err != nil {
					return cmp.Or(err, it.Close())
				}
			}
			key = userKey(key[:0], row)
			c = Change{KV: rec.kv(key), Sub: rec.sub, Deleted: !rec.live, ValueLen: rec.valueLen}
			if err := w.add(&c, keep); err != nil {
				return cmp.Or(err, it.Close())
			}
		}
		if rec.mod <= h.compacted {
			ok = it.NextPrefix()
		} else {
			ok = it.Next()
		}
	}
	if err := it.Close(); err != nil {
		return err
	}
	return h.collectDeleted(w, keep)
}

// collectDeleted adds the deletions at the compact revision. A watch may start at the compact
// revision, but the tombstones of these deletions may already have been swept.
func (h *History) collectDeleted(w *window, keep func(c *Change, dst []byte) ([]byte, error)) error {
	if h.compacted < 0 {
		return nil
	}
	it, err := h.r.NewIter(storage.Span{
		Start: appendStampKey(nil, h.id, tableLog, h.compacted, 0), End: appendStampKey(nil, h.id, tableLog, h.compacted+1, 0),
	})
	if err != nil {
		return err
	}
	for ok := it.First(); ok && err == nil; ok = it.Next() {
		var row logRow
		if err = row.decode(it.Key(), it.Value()); err == nil && row.deleted && w.wants(row.rev, row.sub) {
			err = w.add(&Change{KV: KV{Key: row.key, ModRevision: row.rev}, Sub: row.sub, Deleted: true}, keep)
		}
	}
	return cmp.Or(err, it.Close())
}

// window holds as many of the next changes as fit in the memory budget.
type window struct {
	budget  int
	from    windowEntry // inclusive lower bound; earlier changes were already returned
	end     windowEntry // exclusive upper bound; zero means unbounded
	entries []windowEntry
	data    []byte // for each entry: uv(length<<1 | deleted), then the retained bytes
	spare   []byte
	scratch []byte
}

type windowEntry struct {
	rev  int64
	sub  uint32
	data uint32 // offset into window.data
}

const windowEntryBytes = 16

func (e windowEntry) compare(x windowEntry) int {
	return cmp.Or(cmp.Compare(e.rev, x.rev), cmp.Compare(e.sub, x.sub))
}

// wants reports whether a change falls within the window.
func (w *window) wants(rev int64, sub uint32) bool {
	e := windowEntry{rev: rev, sub: sub}
	return e.compare(w.from) >= 0 && (w.end.rev == 0 || e.compare(w.end) < 0)
}

func (w *window) add(c *Change, keep func(c *Change, dst []byte) ([]byte, error)) error {
	kept, err := keep(c, w.scratch[:0])
	if err != nil {
		return err
	}
	w.scratch = kept
	w.entries = append(w.entries, windowEntry{rev: c.ModRevision, sub: c.Sub, data: uint32(len(w.data))})
	head := uint64(len(kept)) << 1
	if c.Deleted {
		head |= 1
	}
	w.data = append(binary.AppendUvarint(w.data, head), kept...)
	if len(w.entries)*windowEntryBytes+len(w.data) > w.budget && len(w.entries) > 1 {
		w.halve()
	}
	return nil
}

// halve defers the later half of the entries to a subsequent window.
func (w *window) halve() {
	w.sort()
	half := len(w.entries) / 2
	w.end = w.entries[half]
	w.entries = w.entries[:half]
	data := w.spare[:0]
	for i := range w.entries {
		e := &w.entries[i]
		head, n := binary.Uvarint(w.data[e.data:])
		row := w.data[e.data:][:n+int(head>>1)]
		e.data = uint32(len(data))
		data = append(data, row...)
	}
	w.data, w.spare = data, w.data
}

func (w *window) sort() { slices.SortFunc(w.entries, windowEntry.compare) }

func (w *window) kept(e windowEntry) (kept []byte, deleted bool) {
	head, n := binary.Uvarint(w.data[e.data:])
	return w.data[int(e.data)+n:][:head>>1], head&1 != 0
}

// next clears the window and advances it. It returns false if no changes remain.
func (w *window) next() bool {
	more := w.end.rev != 0
	w.from, w.end = w.end, windowEntry{}
	w.entries, w.data = w.entries[:0], w.data[:0]
	return more
}
