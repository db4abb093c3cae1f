package replica

import (
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/raft/v3/raftpb"

	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/security/seal"
)

func isNotExist(err error) bool { return errors.Is(err, os.ErrNotExist) }

// Open opens a store created by Create. It returns an error if the marker, log and state are
// inconsistent.
func Open(o StoreOptions) (*Store, error) {
	s := newStore(o)
	data, err := seal.ReadFile(s.fs, s.ring, s.path(layout.Current))
	if err != nil {
		if isNotExist(err) {
			return nil, ErrRolledBack.WithHint("%s is missing from %s; %s", layout.Current, s.dir, rejoinHint)
		}
		return nil, fmt.Errorf("read %s: %w", layout.Current, err)
	}
	if s.marker, err = decodeMarker(data); err != nil {
		return nil, err
	}
	s.state.Store(s.marker.state)
	if err := s.marker.checkState(s.fs, s.dir); err != nil {
		return nil, err
	}
	if err := s.readDirectories(); err != nil {
		return nil, err
	}
	s.log = s.newLog(o)
	if err := s.recoverLog(o.RemoveUnfinished); err != nil {
		return nil, errors.Join(err, s.log.abandon())
	}
	return s, s.removeLeftovers()
}

// checkState returns an error if the data directory dir lacks the state that m names.
func (m marker) checkState(fs vfs.FS, dir string) error {
	state := fs.PathJoin(dir, stateName(m.state))
	if _, err := fs.Stat(state); err != nil {
		return ErrRolledBack.WithHint("%s is missing (%v); %s", state, err, rejoinHint)
	}
	return nil
}

// segments is like listSegments, but also requires the log to reach the segment that m names.
func (m marker) segments(fs vfs.FS, dir string) ([]uint64, error) {
	numbers, err := listSegments(fs, dir)
	if n := len(numbers); err == nil && (n == 0 || numbers[n-1] < m.segment) {
		err = ErrRolledBack.WithHint("the log ends before segment %s; %s", segmentName(m.segment), rejoinHint)
	}
	return numbers, err
}

// recoverLog replays every segment, starts a new segment, and aligns the start of the log with the
// marker.
func (s *Store) recoverLog(removeUnfinished func(*Store) error) error {
	l := s.log
	numbers, err := s.marker.segments(s.fs, l.dir)
	if err != nil {
		return err
	}
	paths := make([]string, len(numbers))
	for i, n := range numbers {
		paths[i] = s.fs.PathJoin(l.dir, segmentName(n))
	}
	readers, stale, err := seal.OpenChain(s.fs, s.ring, paths)
	if err != nil {
		return fmt.Errorf("failed to open the log: %w", err)
	}
	for _, path := range []string{stale, l.preparedPath()} {
		if path == "" {
			continue
		}
		if err := s.fs.Remove(path); err != nil && !isNotExist(err) {
			return err
		}
	}
	if n := len(readers); n == 0 || numbers[n-1] < s.marker.segment {
		return ErrRolledBack.WithHint("segment %s is incomplete; %s", segmentName(s.marker.segment), rejoinHint)
	}
	for i, r := range readers {
		l.segments = append(l.segments, &segment{number: numbers[i], path: paths[i], handle: r, allocated: l.limits.segment})
	}
	var end seal.PrevSegment
	var confs confTracker
	for i, r := range readers {
		if end, err = l.replay(l.segments[i], r, &confs); err != nil {
			return fmt.Errorf("segment %s: %w", segmentName(numbers[i]), err)
		}
	}
	l.hard.commit = max(l.hard.commit, confs.committed)
	// Sync the replayed data, which may never have been synced. Subsequent code treats the data as
	// durable, and the next segment's header attests to the data.
	if err := readers[len(readers)-1].MakeDurable(s.fs); err != nil {
		return fmt.Errorf("failed to sync the recovered log: %w", err)
	}
	if err := s.makeRoom(removeUnfinished); err != nil {
		s.logger.Warn("failed to free disk space before the start", "err", err)
	}
	if err := l.startSegment(numbers[len(readers)-1]+1, end, 0); err != nil {
		return err
	}
	return s.alignLog()
}

// confTracker tracks configuration changes while a log is read. A leader proposes a change only
// after applying the previous change, so each change in the log proves that its predecessor is
// committed. Logs written by older releases contain no other evidence of this.
type confTracker struct {
	indexes   []uint64 // indexes of the changes that are still in the log
	committed uint64
}

func (t *confTracker) observe(entries []*pb.Entry) {
	for _, e := range entries {
		for n := len(t.indexes); n > 0 && t.indexes[n-1] >= e.GetIndex(); n-- {
			t.indexes = t.indexes[:n-1] // overwritten by e
		}
		if e.GetType() == pb.EntryNormal {
			continue
		}
		if n := len(t.indexes); n > 0 {
			t.committed = max(t.committed, t.indexes[n-1])
		}
		t.indexes = append(t.indexes, e.GetIndex())
	}
}

// replay reads one segment into memory.
func (l *raftLog) replay(s *segment, r *seal.StreamReader, confs *confTracker) (seal.PrevSegment, error) {
	id, base, err := decodeContext(r.Context())
	if err != nil {
		return seal.PrevSegment{}, err
	}
	if id != l.id {
		return seal.PrevSegment{}, ErrRolledBack.WithHint("the log belongs to member %x of cluster %x, but the marker belongs to member %x of cluster %x",
			id.member, id.cluster, l.id.member, l.id.cluster)
	}
	if s == l.segments[0] {
		l.start, l.last = base, base.index
	}
	for {
		payload, ref, err := r.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return seal.PrevSegment{}, err
		}
		c, err := decodeRecord(payload)
		if err != nil {
			return seal.PrevSegment{}, err
		}
		if err := l.checkFollows(&c); err != nil {
			return seal.PrevSegment{}, err
		}
		confs.observe(c.entries)
		l.mu.Lock()
		l.indexRecordLocked(&c, s, ref)
		l.mu.Unlock()
	}
	end, err := r.End()
	s.bytes = end.EndOffset
	return end, err
}

// checkFollows returns an error if a record cannot follow the records before it.
func (l *raftLog) checkFollows(c *record) error {
	if c.kind == recordReset || len(c.entries) == 0 {
		return nil
	}
	if c.prev.index > l.last {
		return fmt.Errorf("gap in the log: entry %d follows entry %d: %w", c.prev.index+1, l.last, errMalformed)
	}
	if c.prev.index >= l.start.index && l.termLocked(c.prev.index) != c.prev.term {
		return fmt.Errorf("entry %d follows %v, which is not in the log: %w", c.prev.index+1, c.prev, errMalformed)
	}
	return nil
}

// alignLog writes the first record of the new segment. If the marker's start position is not in the
// log, the member crashed after switching to a received snapshot but before resetting the log, so
// alignLog completes the reset.
func (s *Store) alignLog() error {
	l, m := s.log, s.marker
	known := l.start.index >= m.start.index || l.last >= m.start.index && l.termLocked(m.start.index) == m.start.term
	if !known {
		s.logger.Info("completing an interrupted snapshot installation", "index", m.start.index, "term", m.start.term)
		if err := l.reset(m.start, nil); err != nil {
			return err
		}
	} else if err := l.writeHardState(); err != nil {
		return err
	}
	return s.writeMarker(m)
}

// removeLeftovers removes unused state directories: states that were received but never installed,
// and previous states.
func (s *Store) removeLeftovers() error {
	names, err := s.fs.List(s.dir)
	if err != nil {
		return err
	}
	for _, name := range names {
		if isStateName(name) && s.path(name) != s.StateDir() || name == layout.Creating {
			s.logger.Info("removing leftover files", "name", name)
			if err := s.fs.RemoveAll(s.path(name)); err != nil {
				return err
			}
		}
	}
	return nil
}

// check returns an error if the log and the state are inconsistent. The error indicates whether the
// log or the state is out of date.
func (l *raftLog) check(applied uint64) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case applied < l.start.index:
		return ErrRolledBack.WithHint("the state ends at index %d, but the log begins after %d: the state was rolled back; %s", applied, l.start.index, rejoinHint)
	case applied > l.last:
		return ErrRolledBack.WithHint("the log ends at index %d, but the state is at %d: the log was rolled back; %s", l.last, applied, rejoinHint)
	}
	// The stored commit index may be stale, but every applied entry is known to be committed.
	l.hard.commit = max(l.hard.commit, applied, l.start.index)
	if l.hard.commit > l.last {
		return ErrRolledBack.WithHint("the log ends at index %d, but index %d was committed; %s", l.last, l.hard.commit, rejoinHint)
	}
	return nil
}
