package replica

import (
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"holdfast.dev/holdfast/internal/base/diskspace"
	"holdfast.dev/holdfast/internal/base/faultinject"
	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/seal"
)

// raftLog is the encrypted log. It implements raft.Storage. Only the appender may call append,
// sync, reset, cut and startCut; all other methods are safe for concurrent use. After append, sync
// or reset fails, the contents of the disk are unknown and the log must not be used again.
type raftLog struct {
	fs     vfs.FS
	space  *diskspace.Volume
	dir    string
	ring   *seal.Keyring
	limits logLimits
	id     logID
	logger *slog.Logger
	rolled func() error // called when a new segment is durable, before any entry is written to it

	// held is set while a hold retains more than keepEntries. Segments are then filled completely,
	// because short segments would spend the hold's disk space on zeros.
	held atomic.Bool

	removal removal

	// These fields are used only by the appender.
	writer       *seal.StreamWriter
	preparing    sync.WaitGroup
	prepared     atomic.Int32
	fresh        bool // true if nothing has been written to the newest segment
	synced       bool
	inSegment    uint64 // entries in the newest segment
	segmentSyncs int64  // syncs of the newest segment
	zeroed       int64  // size of the newest segment, including preallocated zeros
	buf          []byte

	newestWriter atomic.Pointer[seal.StreamWriter] // writer, for other goroutines

	mu       sync.Mutex
	start    position // the entry before the first entry in the log
	last     uint64
	hard     hardState
	written  hardState  // the last hard state written to a frame
	terms    []position // the first entry of each term
	segments []*segment // the last segment is the active one
	cache    []*pb.Entry
	cacheLen int64 // bytes in cache
	snapshot *pb.Snapshot
	conf     *pb.ConfState // the state machine's configuration at startup
	counters logCounters
}

type logLimits struct {
	segment, keep, cache      int64  // sizes in bytes
	reserve                   int64  // free space that holds leave
	frame                     int64  // maximum frame size in bytes, unless a single entry is larger
	keepEntries, flushEntries uint64 // if 0, only the byte limits apply
}

// rollEntries returns the maximum number of entries in a segment, or 0 if segments are limited only
// by size.
func (l logLimits) rollEntries() uint64 {
	if l.keepEntries == 0 {
		return 0
	}
	return max(l.keepEntries/2, minSegmentEntries())
}

// minSegmentEntries returns the minimum number of entries per segment when the log is limited by
// entry count. A fault injection build that retains trimmed segments uses a lower number, so that
// tests produce many segments.
func minSegmentEntries() uint64 {
	if faultinject.KeepLog() {
		return 4
	}
	return 16
}

// logID identifies the member that a log belongs to. It is stored in every segment's context.
type logID struct{ cluster, member uint64 }

type logCounters struct{ appends, bytes, syncs uint64 }

// entryOverhead is the approximate memory used by an entry in addition to its data.
const entryOverhead = 128

func (id logID) context(base position) []byte {
	b := []byte{1}
	for _, v := range [...]uint64{id.cluster, id.member, base.index, base.term} {
		b = binary.BigEndian.AppendUint64(b, v)
	}
	return b
}

func decodeContext(b []byte) (id logID, base position, err error) {
	r := reader{wire.Reader{B: b}}
	version := r.Byte()
	id = logID{r.Fixed64(), r.Fixed64()}
	base = position{r.Fixed64(), r.Fixed64()}
	if err := r.end("segment context"); err != nil {
		return logID{}, position{}, err
	}
	if version != 1 {
		return logID{}, position{}, fmt.Errorf("unsupported segment context version %d: %w", version, errMalformed)
	}
	return id, base, nil
}

// frameOverhead is an upper bound on the size of a frame excluding its record, and segmentOverhead
// is an upper bound on the bytes that precede a segment's first record.
const (
	frameOverhead   = 64
	segmentOverhead = 1 << 10
)

// startSegment creates the segment after prev, with space for a frame of need bytes, and syncs its
// directory entry. Frames are only ever written over preallocated zeros. A crash therefore leaves
// zeros after the last frame, and any other data there indicates corruption.
func (l *raftLog) startSegment(number uint64, prev seal.PrevSegment, need int64) error {
	l.mu.Lock()
	base := position{l.last, l.termLocked(l.last)}
	l.mu.Unlock()
	path := l.fs.PathJoin(l.dir, segmentName(number))
	o := seal.StreamOptions{Segment: number, Prev: prev, Context: l.id.context(base)}
	l.preparing.Wait()
	l.zeroed = max(l.limits.segment, need+segmentOverhead)
	if l.zeroed == l.limits.segment && l.prepared.CompareAndSwap(preparedReady, preparedNone) {
		o.Prepared = l.preparedPath()
	} else {
		l.zeroed = max(l.segmentBytes(), need+segmentOverhead)
		o.Preallocate = l.zeroed
		l.prepared.CompareAndSwap(preparedBusy, preparedNone)
	}
	w, err := seal.CreateStream(l.fs, l.ring, path, o)
	if err != nil {
		return fmt.Errorf("failed to create a log segment: %w", err)
	}
	l.writer, l.fresh, l.inSegment, l.segmentSyncs = w, true, 0, 0
	l.newestWriter.Store(w)
	l.mu.Lock()
	l.segments = append(l.segments, &segment{number: number, path: path, handle: w, allocated: l.zeroed})
	l.mu.Unlock()
	return nil
}

// Values of raftLog.prepared.
const (
	preparedNone = iota
	preparedBusy
	preparedReady
)

func (l *raftLog) preparedPath() string { return l.fs.PathJoin(l.dir, "next.zero") }

// largeSyncBytes is the average size of a sync above which writing zeros in advance costs more than
// the metadata updates that the zeros avoid.
const largeSyncBytes = 32 << 10

// prepare creates the next segment's file in the background, so that roll does not have to wait for
// it. The load on the current segment decides how the file is zeroed.
func (l *raftLog) prepare() {
	if !l.prepared.CompareAndSwap(preparedNone, preparedBusy) {
		return
	}
	if l.segmentBytes() < l.limits.segment {
		return // prepared stays busy, and roll creates a smaller file
	}
	create := seal.PrepareStream
	if l.writer.Size() >= largeSyncBytes*(l.segmentSyncs+1) {
		create = seal.ReserveStream
	}
	l.preparing.Go(func() {
		if err := create(l.fs, l.preparedPath(), l.limits.segment); err != nil {
			l.logger.Warn("failed to preallocate a log segment", "err", errors.Join(err, l.fs.Remove(l.preparedPath())))
			return // prepared stays busy, and roll creates the file itself
		}
		l.prepared.Store(preparedReady)
	})
}

// roll finishes the newest segment and starts the next, with space for a frame of need bytes.
func (l *raftLog) roll(need int64) error {
	if err := l.sync(); err != nil {
		return err
	}
	l.mu.Lock()
	old := l.segments[len(l.segments)-1]
	l.mu.Unlock()
	// The old writer stays open to serve reads until its segment is removed.
	previous := l.writer
	if err := l.startSegment(old.number+1, previous.End(), need); err != nil {
		return err
	}
	previous.Finish()
	return l.rolled()
}

// outdated reports whether the data keys were rotated after the newest segment was started.
func (l *raftLog) outdated() bool { return l.newestWriter.Load().Outdated() }

// rollIfOutdated starts a segment with the current data keys.
func (l *raftLog) rollIfOutdated() error {
	if !l.outdated() {
		return nil
	}
	if err := l.roll(0); err != nil {
		return err
	}
	return l.writeHardState()
}

// writeHardState makes the hard state, including the commit index, durable.
func (l *raftLog) writeHardState() error {
	l.mu.Lock()
	c := record{kind: recordAppend, hasHard: true, hard: l.hard, prev: position{l.last, l.termLocked(l.last)}}
	l.mu.Unlock()
	if err := l.write(&c); err != nil {
		return err
	}
	return l.sync()
}

// unwrittenCommit returns the commit index if no frame contains it yet, and 0 otherwise.
func (l *raftLog) unwrittenCommit() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.hard.commit <= l.written.commit {
		return 0
	}
	return l.hard.commit
}

// append writes the entries and the hard state, if non-nil, as one frame. They are durable after
// sync.
//
// If only the commit index has changed, nothing is written; the next frame carries the new commit
// index even if it would otherwise contain only entries. Raft relies on this. A configuration
// change must not be in the log without a record that the previous change is committed, or a
// restarted member could elect itself using a configuration that is two changes old.
func (l *raftLog) append(hard *hardState, entries []*pb.Entry) error {
	l.mu.Lock()
	c := record{kind: recordAppend, hard: l.hard, entries: entries}
	if hard != nil {
		c.hasHard = hard.term != l.hard.term || hard.vote != l.hard.vote
		l.hard, c.hard = *hard, *hard
	}
	c.hasHard = c.hasHard || len(entries) > 0 && l.hard != l.written
	if len(entries) > 0 {
		first := entries[0].GetIndex()
		if first <= l.start.index || first > l.last+1 {
			l.mu.Unlock()
			return fmt.Errorf("cannot append entry %d to a log that contains [%d,%d]", first, l.start.index+1, l.last)
		}
		c.prev = position{first - 1, l.termLocked(first - 1)}
		if err := c.consecutive(); err != nil {
			l.mu.Unlock()
			return err
		}
	} else {
		c.prev = position{l.last, l.termLocked(l.last)}
	}
	l.mu.Unlock()
	if !c.hasHard && len(entries) == 0 {
		return nil
	}
	return l.write(&c)
}

func (l *raftLog) write(c *record) error {
	need := int64(c.size()) + frameOverhead
	if need > l.limits.frame && len(c.entries) > 1 {
		return l.writeParts(c)
	}
	if most := l.limits.rollEntries(); l.writer.End().EndOffset+need > l.zeroed || !l.fresh && most > 0 && l.inSegment >= most && !l.held.Load() {
		if err := l.roll(need); err != nil {
			return err
		}
	}
	if l.fresh {
		c.hasHard = true // older segments can be removed only if this segment contains a hard state
	}
	if need := c.size(); cap(l.buf) < need {
		l.buf = make([]byte, 0, need+need/4)
	}
	l.buf = c.append(l.buf[:0])
	ref, err := l.writer.Append(l.buf)
	if err != nil {
		return fmt.Errorf("failed to write to the log: %w", err)
	}
	l.fresh, l.synced = false, false
	l.inSegment += uint64(len(c.entries))
	if most := l.limits.rollEntries(); l.writer.End().EndOffset > l.limits.segment/2 || most > 0 && l.inSegment > most/2 {
		l.prepare()
	}
	n := len(l.buf)
	if cap(l.buf) > 4<<20 {
		l.buf = nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.counters.appends++
	l.counters.bytes += uint64(n)
	s := l.segments[len(l.segments)-1]
	s.bytes = l.writer.End().EndOffset
	l.indexRecordLocked(c, s, ref)
	return nil
}

// writeParts splits a record that is too large for one frame into several records. A crash between
// them leaves a valid log, because the commit index of each record is capped at its last entry.
func (l *raftLog) writeParts(c *record) error {
	for rest := c.entries; len(rest) > 0; {
		n := len(limitBytes(rest, uint64(l.limits.frame/2)))
		part := record{kind: c.kind, hard: c.hard, prev: c.prev, entries: rest[:n]}
		last := rest[n-1]
		part.hard.commit = min(c.hard.commit, last.GetIndex())
		l.mu.Lock()
		part.hasHard = part.hard != l.written
		l.mu.Unlock()
		if err := l.write(&part); err != nil {
			return err
		}
		c.prev, rest = position{last.GetIndex(), last.GetTerm()}, rest[n:]
	}
	return nil
}

// sync makes all appended records durable.
func (l *raftLog) sync() error {
	if l.synced {
		return nil
	}
	if faultinject.SkipSync.Planted() {
		l.synced = true
		return nil
	}
	if err := l.writer.Sync(); err != nil {
		return fmt.Errorf("failed to sync the log: %w", err)
	}
	l.synced = true
	l.segmentSyncs++
	l.mu.Lock()
	l.counters.syncs++
	l.mu.Unlock()
	return nil
}

// reset drops every entry and restarts the log after p. When it returns, the reset is durable and
// the older segments have been removed.
func (l *raftLog) reset(p position, hard *hardState) error {
	if err := l.roll(0); err != nil {
		return err
	}
	l.mu.Lock()
	c := record{kind: recordReset, hasHard: true, hard: l.hard, prev: p}
	if hard != nil {
		c.hard = *hard
	}
	c.hard.commit = max(c.hard.commit, p.index)
	l.mu.Unlock()
	if err := l.write(&c); err != nil {
		return err
	}
	if err := l.sync(); err != nil {
		return err
	}
	// gofail: var raftAfterApplySnap struct{}
	return l.cut(math.MaxUint64, 0)
}

// indexRecordLocked updates the in-memory state for a record stored in s at ref.
func (l *raftLog) indexRecordLocked(c *record, s *segment, ref seal.FrameRef) {
	if c.hasHard {
		l.hard, l.written = c.hard, c.hard
	}
	if c.kind == recordReset {
		l.truncateLocked(0)
		l.start, l.last, l.terms = c.prev, c.prev.index, nil
		return
	}
	if len(c.entries) == 0 {
		return
	}
	first := c.entries[0].GetIndex()
	if first <= l.last {
		l.truncateLocked(first)
	}
	if first <= l.start.index { // happens only during recovery, if the segment with the replaced entries was removed
		l.start = c.prev
	}
	s.frames = append(s.frames, frame{first: first, count: uint32(len(c.entries)), ref: ref})
	for _, e := range c.entries {
		if n := len(l.terms); n == 0 || l.terms[n-1].term != e.GetTerm() {
			l.terms = append(l.terms, position{e.GetIndex(), e.GetTerm()})
		}
		l.cacheLen += int64(len(e.GetData())) + entryOverhead
	}
	l.cache = append(l.cache, c.entries...)
	l.last = first + uint64(len(c.entries)) - 1
	for len(l.cache) > 1 && l.cacheLen > l.limits.cache {
		l.cacheLen -= int64(len(l.cache[0].GetData())) + entryOverhead
		l.cache[0] = nil
		l.cache = l.cache[1:]
	}
}

// truncateLocked drops the entries at and after index.
func (l *raftLog) truncateLocked(index uint64) {
	for i := len(l.segments) - 1; i >= 0; i-- {
		s := l.segments[i]
		s.truncate(index)
		if len(s.frames) > 0 {
			break
		}
	}
	for n := len(l.terms); n > 0 && l.terms[n-1].index >= index; n-- {
		l.terms = l.terms[:n-1]
	}
	keep := len(l.cache)
	for keep > 0 && l.cache[keep-1].GetIndex() >= index {
		keep--
		l.cacheLen -= int64(len(l.cache[keep].GetData())) + entryOverhead
	}
	l.cache = slices.Clone(l.cache[:keep]) // clone because callers may still be reading the replaced entries
	l.last = min(l.last, max(index, 1)-1)
}

// bytesLocked returns the size of the log, including the preallocated space of finished segments.
// Preallocated space is counted because every restart finishes a segment, so a crash-looping member
// could fill its disk with nearly empty segments.
func (l *raftLog) bytesLocked() (n int64) {
	for i, s := range l.segments {
		if i < len(l.segments)-1 {
			n += max(s.bytes, l.limits.segment)
		} else {
			n += s.bytes
		}
	}
	return n
}

// newest returns the number of the active segment.
func (l *raftLog) newest() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.segments[len(l.segments)-1].number
}

// size returns the size of the log on disk and the log's counters.
func (l *raftLog) size() (disk int64, c logCounters) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.bytesLocked(), l.counters
}

// release drops a reference to s. It closes s if the segment has been removed and this was the last
// reference.
func (l *raftLog) release(s *segment) {
	l.mu.Lock()
	s.readers--
	closing := s.dropped && s.readers == 0
	l.mu.Unlock()
	if closing {
		if err := s.handle.Close(); err != nil {
			l.logger.Warn("failed to close a removed log segment", "err", err)
		}
	}
}

// close writes the commit index, so that it is known immediately after a restart, and closes every
// segment.
func (l *raftLog) close() error { return errors.Join(l.writeHardState(), l.abandon()) }

// abandon closes every segment without writing anything.
func (l *raftLog) abandon() (err error) {
	l.preparing.Wait()
	l.removal.running.Wait()
	l.mu.Lock()
	segments := l.segments
	l.segments = nil
	l.mu.Unlock()
	for _, s := range segments {
		err = errors.Join(err, s.handle.Close())
	}
	return err
}

var _ raft.Storage = (*raftLog)(nil)
