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
	blobBytes      int64 // size of its values in blob files
	blobDepth      int   // see the constant blobDepth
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
					described := table{
						number: uint64(t.TableBacking.DiskFileNum), size: int64(t.Size),
						first: t.Smallest().UserKey, last: t.Largest().UserKey,
						oldest: t.SmallestSeqNum, newest: t.LargestSeqNum,
						blobDepth: int(t.BlobReferenceDepth),
					}
					for _, ref := range t.BlobReferences {
						live[uint64(ref.FileID)] += int64(ref.ValueSize)
						described.blobBytes += int64(ref.ValueSize)
					}
					l.levels[i] = append(l.levels[i], described)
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

	copyIsDue := l.copyIsDue()
	e.blobs.copyIsDue.Store(copyIsDue)
	if copyIsDue {
		next := l.copyFence(start)
		if next != nil && (fence == nil || bytes.Compare(next, fence) < 0) {
			fence = next
		}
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

const (
	// copyPieces is the most pieces into which copyFence divides the values.
	copyPieces = 6
	// copyNoticeDepth is the depth from which tables end at those fences. The tables that were written
	// before have reached the last level by the time that the depth is blobDepth.
	copyNoticeDepth = blobDepth - 25
	// piecewiseBytes is the size of the values from which no compaction covers a large share of them.
	piecewiseBytes = 2 << 30
)

// blobTotals returns the size and the greatest depth of the last level's values in blob files.
func (l layout) blobTotals() (size int64, depth int) {
	if len(l.levels) == 0 {
		return 0, 0
	}
	for _, t := range l.levels[len(l.levels)-1] {
		size += t.blobBytes
		depth = max(depth, t.blobDepth)
	}
	return size, depth
}

// copyIsDue reports whether compactions are about to copy the values of a small store into new blob
// files. One compaction would cover all of them, and store them twice until it ends.
func (l layout) copyIsDue() bool {
	size, depth := l.blobTotals()
	return depth >= copyNoticeDepth && size < piecewiseBytes
}

// copyFence returns the first key after start at which a piece of the values begins, or nil.
func (l layout) copyFence(start []byte) []byte {
	total, _ := l.blobTotals()
	var piece int64
	for _, t := range l.levels[len(l.levels)-1] {
		if piece >= total/copyPieces {
			if bytes.Compare(t.first, start) > 0 {
				return t.first
			}
			piece = 0
		}
		piece += t.blobBytes
	}
	return nil
}
