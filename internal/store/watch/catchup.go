package watch

import (
	"errors"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// catchUp reads some of the revisions that w has missed into the backlog. A message is returned
// only if w is canceled.
func (s *Stream) catchUp(w *watcher) (*Message, error) {
	published := s.hub.published.Load()
	s.mu.Lock()
	from := w.next
	s.mu.Unlock()
	var events []*Event
	next := from
	if from <= published {
		var err error
		if events, next, err = s.hub.missed(w, from, published); errors.Is(err, mvcc.ErrCompacted) {
			return s.cancelCompacted(w, next), nil
		} else if err != nil {
			return nil, err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if w.canceled {
		return nil, nil
	}
	w.next = next
	if next > published && w.missed <= published {
		w.lagging, w.from = false, next
		s.lag.Remove(w.inLag)
	}
	if len(events) > 0 {
		s.takeLocked(w, events, next-1)
	}
	return nil, nil
}

// missed returns the events for w starting at revision from. next has the same meaning as in
// mvcc.Space.Events.
func (h *Hub) missed(w *watcher, from, to int64) (events []*Event, next int64, err error) {
	if events, next, ok := h.recent.read(w, from, to); ok {
		if _, compacted, err := h.source.Events(w.span, from, from-1, 0, 0); err != nil { // an empty read that only checks for compaction, which the cache does not track
			return nil, compacted, err
		}
		return events, next, nil
	}
	revs, next, err := h.source.Events(w.span, from, to, catchUpRevisions, catchUpBytes)
	for _, rev := range revs {
		for _, e := range rev.Events {
			if w.wants(e.Type) {
				events = append(events, newEvent(e, h.source))
			}
		}
	}
	return events, next, err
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
