package replica

import (
	"fmt"
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

// InitialState implements raft.Storage. The configuration comes from the machine; see setConf.
func (l *raftLog) InitialState() (*pb.HardState, *pb.ConfState, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	h := l.hard
	conf := l.conf
	if conf == nil {
		conf = pb.EnsureConfState(nil)
	}
	if h == (hardState{}) {
		return nil, conf, nil
	}
	return &pb.HardState{Term: &h.term, Vote: &h.vote, Commit: &h.commit}, conf, nil
}

// FirstIndex implements raft.Storage.
func (l *raftLog) FirstIndex() (uint64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.start.index + 1, nil
}

// LastIndex implements raft.Storage.
func (l *raftLog) LastIndex() (uint64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.last, nil
}

// Term implements raft.Storage.
func (l *raftLog) Term(index uint64) (uint64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case index < l.start.index:
		return 0, raft.ErrCompacted
	case index > l.last:
		return 0, raft.ErrUnavailable
	}
	return l.termLocked(index), nil
}

// contains reports whether the entry at p is in the log or immediately precedes its first entry.
func (l *raftLog) contains(p position) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return p.index >= l.start.index && p.index <= l.last && l.termLocked(p.index) == p.term
}

// termLocked returns the term of an entry in the log, or of the entry before the first one.
func (l *raftLog) termLocked(index uint64) uint64 {
	if index <= l.start.index {
		return l.start.term
	}
	for i := len(l.terms) - 1; i >= 0; i-- { // the last term nearly always matches
		if l.terms[i].index <= index {
			return l.terms[i].term
		}
	}
	return l.start.term
}

// Snapshot implements raft.Storage. The result only tells raft that a snapshot is available. The
// stream sent to a peer carries its own position, at which the state was pinned.
func (l *raftLog) Snapshot() (*pb.Snapshot, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.snapshot == nil || l.snapshot.GetMetadata().GetIndex() == 0 {
		return nil, raft.ErrSnapshotTemporarilyUnavailable
	}
	return l.snapshot, nil
}

// setSnapshot sets the metadata that Snapshot returns: the machine's applied index and the
// configuration at that index.
func (l *raftLog) setSnapshot(index uint64, conf *pb.ConfState) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if index < l.start.index || index > l.last {
		return // a reset is in progress and has invalidated the previous snapshot
	}
	term := l.termLocked(index)
	l.snapshot = &pb.Snapshot{Metadata: &pb.SnapshotMetadata{Index: &index, Term: &term, ConfState: conf}}
}

// Entries implements raft.Storage. It reads recent entries from memory and older entries from disk.
func (l *raftLog) Entries(lo, hi, maxSize uint64) ([]*pb.Entry, error) {
	l.mu.Lock()
	switch {
	case lo <= l.start.index:
		l.mu.Unlock()
		return nil, raft.ErrCompacted
	case hi > l.last+1 || lo >= hi:
		l.mu.Unlock()
		return nil, raft.ErrUnavailable
	}
	if len(l.cache) > 0 {
		if first := l.cache[0].GetIndex(); lo >= first {
			entries := limitBytes(l.cache[lo-first:hi-first], maxSize)
			entries = slices.Clone(entries) // the cache clears its slots in place
			l.mu.Unlock()
			return entries, nil
		}
	}
	l.mu.Unlock()
	return l.readEntries(lo, hi, maxSize)
}

// limitBytes returns the longest prefix of entries that fits in maxSize, but at least one entry.
func limitBytes(entries []*pb.Entry, maxSize uint64) []*pb.Entry {
	var size uint64
	for i, e := range entries {
		size += uint64(len(e.GetData())) + entryWire
		if i > 0 && size > maxSize {
			return entries[:i]
		}
	}
	return entries
}

// entryWire approximates the size that raft counts for an entry in addition to its data.
const entryWire = 16

// readEntries reads entries that are no longer cached from disk, frame by frame. The caller must
// have checked the bounds.
func (l *raftLog) readEntries(lo, hi, maxSize uint64) ([]*pb.Entry, error) {
	var out []*pb.Entry
	var size uint64
	for next := lo; next < hi; {
		entries, err := l.readFrame(next)
		if err != nil {
			return nil, err
		}
		for _, e := range entries {
			if e.GetIndex() < next || e.GetIndex() >= hi {
				continue
			}
			size += uint64(len(e.GetData())) + entryWire
			if len(out) > 0 && size > maxSize {
				return out, nil
			}
			out = append(out, e)
			next = e.GetIndex() + 1
		}
	}
	return out, nil
}

// readFrame returns the valid entries of the frame that holds index.
func (l *raftLog) readFrame(index uint64) ([]*pb.Entry, error) {
	s, f, ok := l.acquire(index)
	if !ok {
		return nil, raft.ErrCompacted // trimmed concurrently
	}
	payload, err := s.handle.ReadFrame(f.ref)
	l.release(s)
	if err != nil {
		return nil, fmt.Errorf("failed to read the log: %w", err)
	}
	c, err := decodeRecord(payload)
	if err != nil {
		return nil, err
	}
	if len(c.entries) < int(f.count) || c.entries[0].GetIndex() != f.first {
		return nil, fmt.Errorf("log frame does not contain entries [%d,%d): %w", f.first, f.first+uint64(f.count), errMalformed)
	}
	return c.entries[:f.count], nil
}

func (l *raftLog) acquire(index uint64) (*segment, frame, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := len(l.segments) - 1; i >= 0; i-- {
		s := l.segments[i]
		if len(s.frames) == 0 || s.frames[0].first > index {
			continue
		}
		f, ok := s.find(index)
		if ok {
			s.readers++
		}
		return s, f, ok
	}
	return nil, frame{}, false
}
