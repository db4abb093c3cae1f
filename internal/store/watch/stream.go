package watch

import (
	"context"
	"slices"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

const (
	catchUpRevisions = 1000
	catchUpBytes     = 1 << 20
)

// Faults of streams. The reasons are etcd's.
var (
	ErrDuplicateID = fault.New(fault.Conflict, "duplicate watch ID provided on the WatchStream")
	ErrEmptyRange  = fault.New(fault.Invalid, "watcher range is empty")
	ErrClosed      = fault.New(fault.Unavailable, "watch stream closed")
)

// Kind says what a Message is.
type Kind uint8

// The kinds of messages.
const (
	Events Kind = iota
	Progress
	Canceled
)

// Request asks for the events of the keys in Span.
type Request struct {
	Span           storage.Span
	StartRevision  int64 // 0: from now on
	ID             int64 // 0: the stream chooses one
	PrevKV         bool  // the watcher will call Event.Prev; the replaced version is read only then
	NoPut          bool
	NoDelete       bool
	ProgressNotify bool
}

// Message is one message of a stream. The events of one revision are always in the same message; several revisions share a message only
// while it stays small.
type Message struct {
	ID              int64 // -1: every watch of the stream
	Kind            Kind
	Events          []*Event
	Revision        int64 // everything up to here has been delivered; with Canceled: the store's revision
	CompactRevision int64 // with Canceled: not 0 if the start revision was compacted
	Reason          error // with Canceled
}

// watcher is one watch. Its first group of fields never changes.
type watcher struct {
	stream          *Stream
	id              int64
	span            storage.Span
	noPut, noDelete bool
	prev            bool
	notify          bool
	batch           []*Event // only for the applier: the events for this watcher in the current Dispatch
	pending         []*Event // stream.mu guards this field and those below
	queued          bool     // in stream.ready
	lagging         bool     // new events are not queued; Recv reads them from the space
	next            int64    // lagging: the next revision to read
	missed          int64    // lagging: newest revision that was not queued
	from            int64    // not lagging: older events are not for this watcher
	sent            bool     // events were delivered since the last progress notification
	progressQueued  bool
	canceled        bool
}

// wants reports whether w's filters let events of that type pass.
func (w *watcher) wants(t mvcc.EventType) bool {
	return !(t == mvcc.EventPut && w.noPut || t == mvcc.EventDelete && w.noDelete)
}

// item is an element of a stream's queue: a watcher with pending events, or a finished message.
type item struct {
	w   *watcher
	msg *Message
}

// Stream holds the watches of one client in one space. Watch, Cancel, RequestProgress and Close may be called from any goroutine;
// Recv from one at a time.
type Stream struct {
	hub *Hub
	who policy.Principal

	wakeup  chan struct{} // capacity 1
	backlog backlog       // only for Recv

	mu             sync.Mutex
	watches        map[int64]*watcher
	nextID         int64
	ready          []item
	lag            []*watcher
	turn           bool  // the next Recv serves lagging watchers first
	buffered       int64 // bytes of pending events
	progressWanted bool
	delivered      int64 // newest revision of an event that Recv has returned or has in its backlog
	nextProgress   time.Time
	rights         uint64 // value of hub.rights when the watches were last authorized
	closed         bool
}

// NewStream opens a stream for who. The caller must close it.
func (h *Hub) NewStream(who policy.Principal) *Stream {
	s := &Stream{hub: h, who: who, wakeup: make(chan struct{}, 1), watches: map[int64]*watcher{}}
	s.rights = h.rights.Load()
	h.addStream(s)
	if h.closed.Load() {
		s.Close()
	}
	return s
}

// Watch starts a watch and returns its id. If the start revision was compacted, Recv reports that. To know the first revision of the
// watch, call core's Header before, and set StartRevision to Header.Revision + 1.
func (s *Stream) Watch(r Request) (int64, error) {
	if r.Span.Empty() {
		return 0, ErrEmptyRange
	}
	if r.StartRevision < 0 {
		return 0, mvcc.ErrCompacted
	}
	if err := s.hub.source.Authorize(s.who, r.Span); err != nil {
		return 0, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return 0, ErrClosed
	}
	id := r.ID
	if id == 0 {
		for s.watches[s.nextID] != nil {
			s.nextID++
		}
		id = s.nextID
		s.nextID++
	} else if s.watches[id] != nil {
		return 0, ErrDuplicateID
	}
	w := &watcher{stream: s, id: id, span: r.Span, noPut: r.NoPut, noDelete: r.NoDelete, prev: r.PrevKV, notify: r.ProgressNotify}
	s.watches[id] = w
	s.hub.add(w)
	// From here on Dispatch gives w every revision that is not published yet.
	now := s.hub.published.Load()
	w.from = now + 1
	switch {
	case r.StartRevision > now:
		w.from = r.StartRevision
	case r.StartRevision > 0:
		w.lagging, w.next, w.missed = true, r.StartRevision, now
		s.lag = append(s.lag, w)
		s.wake()
	}
	if w.notify && s.nextProgress.IsZero() {
		s.nextProgress = s.hub.opt.Clock().Add(s.hub.opt.progressDelay())
	}
	return id, nil
}

// Cancel ends a watch; it returns false if there is none with that id. After Cancel has returned, only a Recv that was already running
// may still return a message of the watch.
func (s *Stream) Cancel(id int64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	w := s.watches[id]
	if w == nil {
		return false
	}
	s.removeLocked(w)
	return true
}

func (s *Stream) removeLocked(w *watcher) {
	delete(s.watches, w.id)
	w.canceled = true
	s.buffered -= pendingBytes(w.pending)
	w.pending = nil
	if w.lagging {
		s.lag = removeWatcher(s.lag, w)
	}
	s.hub.remove(w)
}

// RequestProgress requests one message with ID -1, whose revision says how far every watch of the stream has been served. It comes once
// no watch is lagging. A stream without watches, or with one that starts in the future, gets no message.
func (s *Stream) RequestProgress() {
	s.mu.Lock()
	s.progressWanted = true
	s.mu.Unlock()
	s.wake()
}

// Close ends the stream. A running Recv returns ErrClosed.
func (s *Stream) Close() {
	s.hub.removeStream(s)
	s.mu.Lock()
	if !s.closed {
		s.closed = true
		for _, w := range s.watches {
			s.removeLocked(w)
		}
		s.ready = nil
	}
	s.mu.Unlock()
	s.wake()
}

func (s *Stream) wake() { signal(s.wakeup) }

func pendingBytes(events []*Event) (n int64) {
	for _, e := range events {
		n += e.size()
	}
	return n
}

// push moves the events that the applier has collected in w.batch to the queue. If the client reads too slowly, it drops them, and
// Recv reads them later. It reports whether it has dropped them.
func (s *Stream) push(w *watcher) (dropped bool) {
	events := w.batch
	w.batch = nil
	last := events[len(events)-1].KV.ModRevision
	s.mu.Lock()
	defer s.mu.Unlock()
	if w.canceled {
		return false
	}
	if w.lagging {
		w.missed = last
		return true
	}
	for len(events) > 0 && events[0].KV.ModRevision < w.from {
		events = events[1:]
	}
	if len(events) == 0 {
		return false
	}
	size := pendingBytes(events)
	if s.buffered > 0 && s.buffered+size > s.hub.opt.StreamBytes {
		w.lagging, w.next, w.missed = true, events[0].KV.ModRevision, last
		s.lag = append(s.lag, w)
		s.hub.slow.Add(1)
		s.wake()
		return true
	}
	s.buffered += size
	if w.pending == nil {
		w.pending = events
	} else {
		w.pending = append(w.pending, events...)
	}
	if !w.queued {
		w.queued = true
		s.ready = append(s.ready, item{w: w})
	}
	s.wake()
	return false
}

// fallBehind makes every watch read the events after served and up to revision from the space.
func (s *Stream) fallBehind(served, revision int64) {
	s.mu.Lock()
	for _, id := range s.idsLocked() {
		w := s.watches[id]
		if !w.lagging {
			w.lagging, w.next = true, max(w.from, served+1)
			s.lag = append(s.lag, w)
		}
		w.missed = max(w.missed, revision)
	}
	s.mu.Unlock()
	s.wake()
}

func (s *Stream) idsLocked() []int64 {
	ids := make([]int64, 0, len(s.watches))
	for id := range s.watches {
		ids = append(ids, id)
	}
	slices.Sort(ids)
	return ids
}

// Recv returns the next message. It reads the space for lagging watches itself, so that a slow client does not slow down writers.
func (s *Stream) Recv(ctx context.Context) (*Message, error) {
	for {
		if err := s.recheck(); err != nil {
			return nil, err
		}
		s.mu.Lock()
		if s.closed {
			s.mu.Unlock()
			return nil, ErrClosed
		}
		if w := s.backlog.w; w != nil && !w.canceled {
			s.mu.Unlock()
			return s.deliver()
		}
		s.backlog = backlog{}
		s.progressLocked()
		w := s.laggingLocked()
		if w == nil || !s.turn {
			if m := s.popLocked(); m != nil || s.backlog.w != nil {
				s.turn = true
				s.mu.Unlock()
				if m != nil {
					return m, nil
				}
				return s.deliver()
			}
		}
		s.turn = false
		s.mu.Unlock()
		if w != nil {
			if m, err := s.catchUp(w); m != nil || err != nil {
				return m, err
			}
			continue
		}
		select {
		case <-s.wakeup:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// laggingLocked returns the next lagging watch to read for. It skips watches with queued events: these are older and come first.
func (s *Stream) laggingLocked() *watcher {
	for i, w := range s.lag {
		if len(w.pending) == 0 {
			s.lag = append(slices.Delete(s.lag, i, i+1), w)
			return w
		}
	}
	return nil
}

// popLocked takes the next item of the queue. It returns a finished message, and moves events to the backlog.
func (s *Stream) popLocked() *Message {
	for len(s.ready) > 0 {
		it := s.ready[0]
		s.ready[0] = item{}
		s.ready = s.ready[1:]
		if len(s.ready) == 0 {
			s.ready = nil
		}
		if it.w == nil {
			if it.msg.Kind == Progress && len(s.lag) > 0 {
				s.progressWanted = true // a watch has fallen behind since then: send it later
				continue
			}
			if it.msg.Kind == Progress && it.msg.Revision < s.delivered {
				// Newer events were delivered before it. A client that reconnects from this revision would get them twice.
				s.progressWanted = true
				s.progressLocked()
				continue
			}
			return it.msg
		}
		w := it.w
		if it.msg != nil { // a progress notification for this watch
			w.progressQueued = false
			if !w.canceled {
				return it.msg
			}
			continue
		}
		w.queued = false
		if w.canceled || len(w.pending) == 0 {
			continue
		}
		events := w.pending
		w.pending = nil
		s.buffered -= pendingBytes(events)
		s.takeLocked(w, events, 0)
		break
	}
	return nil
}

// takeLocked makes events the backlog. w has no other events up to the revision through, or up to the last of events if that is later.
func (s *Stream) takeLocked(w *watcher, events []*Event, through int64) {
	last := events[len(events)-1].KV.ModRevision
	w.sent = true
	s.delivered = max(s.delivered, last)
	s.backlog = backlog{w: w, events: events, through: max(through, last)}
}

// progressLocked answers RequestProgress once no watch is lagging. The answer is queued after all events up to its revision.
func (s *Stream) progressLocked() {
	if !s.progressWanted || len(s.lag) > 0 {
		return
	}
	if s.delivered > s.hub.dispatched.Load() { // Recv has already returned an event of the Dispatch that is running now
		s.hub.awaited.Store(true)
		if s.delivered > s.hub.dispatched.Load() {
			return // Dispatch wakes the stream
		}
	}
	revision := s.hub.dispatched.Load()
	s.progressWanted = false
	if len(s.watches) == 0 {
		return
	}
	for _, w := range s.watches {
		if w.from > revision+1 {
			return
		}
	}
	s.ready = append(s.ready, item{msg: &Message{ID: -1, Kind: Progress, Revision: revision}})
}

// tick queues progress notifications for watches that want them and have had no events since the last one.
func (s *Stream) tick(now time.Time, revision int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.nextProgress.IsZero() || now.Before(s.nextProgress) {
		return
	}
	s.nextProgress = now.Add(s.hub.opt.progressDelay())
	for _, id := range s.idsLocked() {
		w := s.watches[id]
		if !w.notify {
			continue
		}
		quiet := !w.sent && len(w.pending) == 0
		w.sent = false
		if quiet && !w.lagging && !w.progressQueued && w.from <= revision+1 {
			w.progressQueued = true
			s.ready = append(s.ready, item{w: w, msg: &Message{ID: id, Kind: Progress, Revision: revision}})
			s.wake()
		}
	}
}
