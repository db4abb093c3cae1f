package watch

import (
	"context"
	"errors"
	"sort"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// A watch catches up in small steps, because each stream holds a step until its client has read it.
// A step is larger only if a single revision is. Above largeStep, it needs a reservation.
const (
	stepRevisions = 1000
	stepBytes     = 32 << 10
	largeStep     = 128 << 10
)

// Memory limits the memory of the large revisions that lagging watches hold.
type Memory interface {
	// Reserve reserves memory for events of the given size, for the next message that Recv returns. It
	// does not wait. If it returns false, it calls ready as soon as another call would succeed.
	Reserve(bytes int64, ready func()) bool
	// Release ends any reservation or request that no message has used.
	Release()
}

// Limit makes the stream's watches take turns as work while they catch up, and reserve large
// revisions from memory, which may be nil. It must be called before Recv.
func (s *Stream) Limit(work *turns.Work, memory Memory) {
	work.Stepwise()
	s.work, s.memory = work, memory
}

// step is a part of what a watch has missed.
type step struct {
	events    []*Event
	bytes     int64
	next      int64 // the first revision that the step does not cover, or the compact revision
	published int64 // the hub's revision before the step was read
}

// catchUp reads some of the revisions that w has missed into the backlog. A message is returned
// only if w is canceled. It returns without progress if the step needs memory, or if anything
// else happens on the stream while it waits for a turn.
func (s *Stream) catchUp(ctx context.Context, w *watcher) (*Message, error) {
	step, err := s.readStep(ctx, w)
	switch {
	case errors.Is(err, turns.ErrInterrupted):
		return nil, nil
	case errors.Is(err, mvcc.ErrCompacted):
		return s.cancelCompacted(w, step.next), nil
	case err != nil:
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if w.canceled {
		return nil, nil
	}
	w.next = step.next
	if step.next > step.published && w.missed <= step.published {
		w.lagging, w.from = false, step.next
		s.lag.Remove(w.inLag)
	}
	if s.lag.Len() == 0 {
		s.work.End()
	}
	if len(step.events) > 0 {
		s.takeLocked(w, step.events, step.next-1)
	}
	return nil, nil
}

// readStep returns the next step of w. It keeps no events if they have to wait for memory.
func (s *Stream) readStep(ctx context.Context, w *watcher) (st step, err error) {
	s.mu.Lock()
	from := w.next
	if len(s.ready) > 0 {
		s.wake() // live events do not wait for the turn
	}
	s.mu.Unlock()
	s.work.InterruptOn(s.wakeup)
	err = s.work.Do(ctx, func() (err error) {
		st, err = s.hub.missed(w, from, s.work)
		return err
	})
	if errors.Is(err, turns.ErrInterrupted) {
		return step{}, err
	}
	if err != nil || st.bytes <= largeStep || s.memory == nil {
		s.releaseMemory()
	} else if !s.reserve(w, st.bytes) {
		s.work.Pause()
		return step{}, turns.ErrInterrupted
	}
	s.work.Yield()
	return st, err
}

// reserve reserves memory for a step of w. If it has to wait, w is the next watch to catch up, so that
// no other watch takes or replaces its reservation.
func (s *Stream) reserve(w *watcher, bytes int64) bool {
	s.needsMemory.Store(true)
	if !s.memory.Reserve(bytes, s.memoryReady) {
		s.reserving = w
		return false
	}
	s.reserving = nil
	s.needsMemory.Store(false)
	return true
}

func (s *Stream) releaseMemory() {
	if s.memory != nil {
		s.memory.Release()
		s.reserving = nil
		s.needsMemory.Store(false)
	}
}

func (s *Stream) memoryReady() {
	s.needsMemory.Store(false)
	s.wake()
}

// missed returns the step of w that starts at revision from.
func (h *Hub) missed(w *watcher, from int64, work *turns.Work) (step, error) {
	st, cache, topic := step{next: from, published: h.published.Load()}, h.segments.Load(), w.topic()
	if compacted := h.source.CompactRevision(); from < compacted { // the cache does not track compactions
		return step{next: compacted}, mvcc.ErrCompacted
	}
	for full := false; !full && st.next <= st.published; {
		seg := cache.find(topic, st.next)
		if seg == nil || seg.from > st.next {
			if len(st.events) > 0 {
				break
			}
			to := st.published
			if seg != nil {
				to = min(to, seg.from-1)
			}
			var err error
			if seg, err = h.readSegment(w, st.next, to, work); err != nil {
				return step{next: seg.next}, err
			}
			cache.add(seg)
			full = true // filters may drop all events, and a step must still end
		}
		full = st.take(w, seg) || full
	}
	return st, work.Spend(int(st.bytes))
}

// take adds whole revisions of seg to the step, and reports whether the step is full.
func (st *step) take(w *watcher, seg *segment) (full bool) {
	events := seg.events[sort.Search(len(seg.events), func(i int) bool { return seg.events[i].KV.ModRevision >= st.next }):]
	for len(events) > 0 {
		n, bytes := firstRevision(events, w.prev)
		if st.bytes >= stepBytes || st.bytes > 0 && st.bytes+bytes > largeStep {
			st.next = events[0].KV.ModRevision
			return true
		}
		for _, e := range events[:n] {
			if w.wants(e.Type) {
				st.events = append(st.events, e)
			}
		}
		events, st.bytes = events[n:], st.bytes+bytes
	}
	st.next = seg.next
	return st.bytes >= stepBytes
}

// firstRevision returns the number of leading events that have the same revision, and their size.
func firstRevision(events []*Event, withPrev bool) (n int, bytes int64) {
	for ; n < len(events) && events[n].KV.ModRevision == events[0].KV.ModRevision; n++ {
		if bytes += events[n].size(); withPrev {
			bytes += events[n].prevSize()
		}
	}
	return n, bytes
}

// readSegment reads about one step of w from the space. After an error, only the field next of the
// segment is set, as by mvcc.Space.Events.
func (h *Hub) readSegment(w *watcher, from, to int64, work *turns.Work) (*segment, error) {
	revs, next, err := h.source.Events(work, w.span, from, to, stepRevisions, stepBytes)
	if err != nil {
		return &segment{next: next}, err
	}
	seg := &segment{topic: w.topic(), from: from, next: next, bytes: segmentOverhead + int64(len(w.span.Start)+len(w.span.End))}
	previous := previousLoader{source: h.source, work: work}
	defer previous.close()
	for _, rev := range revs {
		if w.prev && len(seg.events) > 0 && seg.bytes >= stepBytes {
			seg.next = rev.Revision
			break
		}
		for i := range rev.Events {
			e := newEvent(rev.Events[i], h.source)
			if w.prev {
				// If the version cannot be read, deliver tries again and reports the error.
				if _, err := previous.load(e); err != nil && work.Spend(0) != nil {
					return &segment{}, err
				}
			}
			seg.events, seg.bytes = append(seg.events, e), seg.bytes+e.size()+e.prevSize()
		}
	}
	return seg, nil
}

func (s *Stream) cancelCompacted(w *watcher, compacted int64) *Message {
	s.mu.Lock()
	defer s.mu.Unlock()
	if w.canceled {
		return nil
	}
	s.removeLocked(w)
	return &Message{ID: w.id, Kind: Canceled, CompactRevision: compacted, Revision: s.hub.published.Load(), Reason: mvcc.ErrCompacted}
}

// recheck reauthorizes the stream's watches if permissions have changed. Nothing is delivered
// between a permission change and this check. If the member cannot decide at present, recheck
// returns the error and cancels nothing.
func (s *Stream) recheck() error {
	revision := s.hub.authEpoch.Load()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.authEpoch == revision || s.closed {
		return nil
	}
	for _, id := range s.idsLocked() {
		w := s.watches[id]
		err := s.hub.source.Authorize(s.who, w.span)
		if err == nil {
			continue
		}
		if fault.From(err).Kind == fault.Unavailable {
			return err
		}
		s.removeLocked(w)
		s.ready = append(s.ready, item{msg: &Message{ID: id, Kind: Canceled, Revision: s.hub.published.Load(), Reason: err}})
	}
	s.authEpoch = revision
	return nil
}
