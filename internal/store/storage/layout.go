package storage

import (
	"bytes"
	"context"
	"slices"

	"github.com/cockroachdb/pebble/v2"
)

// layout describes an engine's files at one moment.
type layout struct {
	levels [][]table
	blobs  map[uint64]int64 // size of the live values, by file number
}

// table describes one table.
type table struct {
	number         uint64
	size           int64
	first, last    []byte
	oldest, newest pebble.SeqNum
}

func (t table) span() Span { return Span{Start: t.first, End: KeySpan(t.last).End} }

// withLayout calls use while none of the files in the layout can be deleted.
func withLayout(db *pebble.DB, use func(layout)) error {
	for {
		// An iterator keeps the files of the current version from being deleted.
		version := db.DebugCurrentVersion()
		pin, err := db.NewIter(nil)
		if err != nil {
			return err
		}
		current := version == db.DebugCurrentVersion()
		if current {
			l, live := layout{make([][]table, len(version.Levels)), map[uint64]int64{}}, map[uint64]int64{}
			for i, level := range version.Levels {
				for t := range level.All() {
					l.levels[i] = append(l.levels[i], table{uint64(t.TableBacking.DiskFileNum), int64(t.Size), t.Smallest().UserKey, t.Largest().UserKey, t.SmallestSeqNum, t.LargestSeqNum})
					for _, ref := range t.BlobReferences {
						live[uint64(ref.FileID)] += int64(ref.ValueSize)
					}
				}
			}
			for file := range version.BlobFiles.All() {
				l.blobs[uint64(file.Physical.FileNum)] = live[uint64(file.FileID)]
			}
			use(l)
		}
		if err := pin.Close(); err != nil || current {
			return err
		}
	}
}

// layout returns the current layout. Background jobs may call it while the engine is being closed.
func (e *Engine) layout() (l layout, err error) {
	e.closing.RLock()
	defer e.closing.RUnlock()
	if e.closed || !e.scheduler.open.Load() {
		return l, context.Canceled
	}
	err = withLayout(dbOf(e), func(current layout) { l = current })
	return l, err
}

func (l layout) tableBytes() (sum int64) {
	for _, level := range l.levels {
		for _, t := range level {
			sum += t.size
		}
	}
	return sum
}

// position identifies a table in a level.
type position struct {
	level  int
	number uint64
}

// nextLoneTable returns a table above the last level that overlaps no other table. It adds the tables
// that it has examined to tried, and skips them.
func (l layout) nextLoneTable(tried map[position]bool) (table, bool) {
	all := slices.Concat(l.levels...)
	for level, tables := range slices.Backward(l.levels[:len(l.levels)-1]) {
		for _, t := range tables {
			overlaps := func(o table) bool {
				return o.number != t.number && bytes.Compare(o.first, t.last) <= 0 && bytes.Compare(t.first, o.last) <= 0
			}
			if at := (position{level, t.number}); !tried[at] {
				if tried[at] = true; !slices.ContainsFunc(all, overlaps) {
					return t, true
				}
			}
		}
	}
	return table{}, false
}

// largeStoreBytes is the size of the tables from which it pays to avoid rewriting them. Each further
// table of a flush, and each move of a table, costs a sync.
const largeStoreBytes = baseTableBytes

// fenceBytes is the minimum amount of table data in a level between two fences.
const fenceBytes = 8 << 20

// spanPolicy tells Pebble how to write the table that begins at start, and where to end the table.
//
// The values of old versions stay next to their keys. Pebble would otherwise move them to the end of
// the table, and hold them in memory until then, at four times their size.
//
// A flushed table normally spans all keys, so its compaction needs space for a copy of a whole level.
// On a tight volume, a table ends at the next fence, which is the start of a large existing table.
// A compaction then copies about one table.
func (e *Engine) spanPolicy(start []byte) (_ pebble.SpanPolicy, fence []byte, _ error) {
	policy := pebble.SpanPolicy{DisableValueSeparationBySuffix: true}
	l, _ := e.layout() // fails only while the engine is not open, and fences are optional
	if i := slices.IndexFunc(e.fences, func(f []byte) bool { return bytes.Compare(f, start) > 0 }); i >= 0 && l.tableBytes() >= largeStoreBytes {
		fence = e.fences[i]
	}
	if !e.tight() {
		return policy, fence, nil
	}
	for i := 1; i < len(l.levels); i++ {
		var size int64
		for _, t := range l.levels[i] {
			if size += t.size; size < fenceBytes {
				continue
			}
			if size = 0; bytes.Compare(t.first, start) > 0 && (fence == nil || bytes.Compare(t.first, fence) < 0) {
				fence = t.first
			}
		}
	}
	return policy, fence, nil
}
