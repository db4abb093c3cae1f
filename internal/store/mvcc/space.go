package mvcc

import (
	"fmt"
	"sync"
	"sync/atomic"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/storage"
)

// ErrKeyNotFound is returned for a Put that keeps the value or lease of a key that does not exist.
var ErrKeyNotFound = fault.New(fault.Invalid, "key not found")

// published is the state of a space that is visible to readers. Publish replaces it atomically.
type published struct {
	revision, compacted, bytes, liveBytes, keys int64
}

// Space is a revisioned keyspace. Reads may run concurrently with other reads, one Writer, and
// Sweep.
type Space struct {
	id     SpaceID
	now    atomic.Pointer[published]
	meta   meta // as of the last Publish; the Writer's starting point
	writer Writer
	newest newestCache
	limits indexLimits

	crowdedEntries int // only tests override the constant

	remaining              remainingCounts
	puts, deletes, changes atomic.Uint64

	readers sync.Pool // *pageReader
	sweepMu sync.Mutex
	swept   atomic.Int64
}

// OpenSpace opens a space by reading its meta row. In a new engine, the space has revision 1 and
// compact revision -1.
func OpenSpace(r storage.Reader, id SpaceID) (*Space, error) {
	s := &Space{id: id, meta: freshMeta(), limits: indexLimits{maxLeaf, maxFanout}, crowdedEntries: crowdedEntries}
	s.readers.New = func() any { return new(pageReader) }
	var buf [3]byte
	row, ok, err := r.Get(appendMetaKey(buf[:0], id, 'r'), nil)
	if err == nil && ok {
		err = s.meta.decode(row)
	}
	if err != nil {
		return nil, fmt.Errorf("mvcc: open space %d: %w", id, err)
	}
	s.newest.setup(s.meta.revision)
	s.publish()
	return s, nil
}

func (s *Space) publish() {
	m := &s.meta
	s.now.Store(&published{revision: m.revision, compacted: m.compacted, bytes: m.bytes(), liveBytes: m.written - m.garbage, keys: m.root.count})
}

// Revision returns the latest revision that is visible to readers.
func (s *Space) Revision() int64 { return s.now.Load().revision }

// CompactRevision returns the revision of the last compaction, which is the lowest readable
// revision, or -1 if the space has never been compacted.
func (s *Space) CompactRevision() int64 { return s.now.Load().compacted }

// Bytes returns the logical size; see the package comment.
func (s *Space) Bytes() int64 { return s.now.Load().bytes }

// BytesInUse returns the same value as Bytes, because a space has no internal free space. See the
// package comment.
func (s *Space) BytesInUse() int64 { return s.now.Load().bytes }

// LiveBytes returns the logical size of the keys at Revision, without their history.
func (s *Space) LiveBytes() int64 { return s.now.Load().liveBytes }

// Keys returns the number of keys at Revision.
func (s *Space) Keys() int64 { return s.now.Load().keys }

// Metrics holds a space's monitoring statistics.
type Metrics struct {
	Keys, Bytes, Compacted int64
	Puts, Deletes          uint64 // operations since the space was opened; a range deletion counts as one
	Changes                uint64 // keys written or deleted by those operations
}

// Metrics returns the space's statistics.
func (s *Space) Metrics() Metrics {
	return Metrics{Keys: s.Keys(), Bytes: s.Bytes(), Compacted: s.CompactRevision(), Puts: s.puts.Load(), Deletes: s.deletes.Load(), Changes: s.changes.Load()}
}

// Publish makes the changes of the finished writer w visible to readers. The batch must already
// have been applied.
func (s *Space) Publish(w *Writer) {
	if w.s != s || !w.finished {
		panic("mvcc: Publish called before Finish")
	}
	w.finished = false
	s.meta = w.m
	s.puts.Add(w.puts)
	s.deletes.Add(w.deletes)
	s.changes.Add(w.changes)
	s.newest.advance(&w.overlay, &w.packed, w.m.revision)
	w.packed = packedDeletions{} // the next batch may be a long time away
	s.publish()
}
