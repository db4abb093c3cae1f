package replica

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"holdfast.dev/holdfast/internal/base/faultinject"
)

// removal is the deletion of segment files in the background. Only one runs at a time, and none
// follows a failure, because a gap in the segment numbers would prevent the next start.
type removal struct {
	running sync.WaitGroup
	busy    atomic.Bool // stays set after a failure
	err     error       // may be read after running.Wait
}

// cut removes the oldest segments as long as the log exceeds keep bytes and the segment contains no
// entry above durable.
func (l *raftLog) cut(durable uint64, keep int64) error {
	if l.removal.running.Wait(); l.removal.err != nil {
		return l.removal.err
	}
	return l.remove(l.detach(durable, keep))
}

// startCut is like cut, but deletes the files in the background, so that appends do not wait for
// the file system to free their blocks. It does nothing until the previous deletion has finished.
func (l *raftLog) startCut(durable uint64, keep int64, failed func(error)) {
	if l.removal.busy.Load() {
		return
	}
	segments := l.detach(durable, keep)
	if len(segments) == 0 {
		return
	}
	l.removal.busy.Store(true)
	l.removal.running.Go(func() {
		if l.removal.err = l.remove(segments); l.removal.err != nil {
			failed(l.removal.err)
			return
		}
		l.removal.busy.Store(false)
	})
}

// detach drops the segments that a cut selects from the log, and returns them oldest first.
func (l *raftLog) detach(durable uint64, keep int64) (segments []*segment) {
	for s := l.cutOne(durable, keep); s != nil; s = l.cutOne(durable, keep) {
		segments = append(segments, s)
	}
	return segments
}

// remove deletes the files of detached segments up to the first failure, and releases all segments.
func (l *raftLog) remove(segments []*segment) (err error) {
	remove := l.fs.Remove
	if faultinject.KeepLog() {
		remove = func(path string) error { return keepSegment(l.fs, path) }
	}
	for _, s := range segments {
		if err == nil {
			err = remove(s.path)
		}
		l.release(s)
	}
	if err != nil {
		return fmt.Errorf("failed to remove a log segment: %w", err)
	}
	return nil
}

func (l *raftLog) cutOne(durable uint64, keep int64) *segment {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.segments) < 2 {
		return nil
	}
	s := l.segments[0]
	last, any := s.last()
	many := l.limits.keepEntries > 0 && last+l.limits.keepEntries <= durable
	if l.bytesLocked() <= keep && !many {
		return nil
	}
	if any && last > durable {
		return nil
	}
	if any {
		start := position{last, l.termLocked(last)}
		l.cutTermsLocked(last)
		l.start = start
		drop := 0
		for drop < len(l.cache) && l.cache[drop].GetIndex() <= last {
			l.cacheLen -= int64(len(l.cache[drop].GetData())) + entryOverhead
			l.cache[drop] = nil
			drop++
		}
		l.cache = l.cache[drop:]
	}
	l.segments = slices.Clone(l.segments[1:])
	s.dropped, s.readers = true, s.readers+1 // released by remove
	return s
}

// cutTermsLocked drops the terms of the entries up to index.
func (l *raftLog) cutTermsLocked(index uint64) {
	if l.last == index {
		l.terms = nil
		return
	}
	next := l.termLocked(index + 1)
	for len(l.terms) > 0 && l.terms[0].index <= index+1 {
		l.terms = l.terms[1:]
	}
	l.terms = slices.Insert(slices.Clone(l.terms), 0, position{index + 1, next})
}
