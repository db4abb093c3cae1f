package watch

import (
	"cmp"
	"container/list"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// hugeEvents is the number of events that exceed the default Options.StreamBytes by their overhead alone.
const hugeEvents = 4 << 20 / eventOverhead

// Stream errors. The reasons match etcd's.
var (
	ErrDuplicateID = fault.New(fault.Conflict, "duplicate watch ID provided on the WatchStream")
	ErrEmptyRange  = fault.New(fault.Invalid, "watcher range is empty")
	ErrClosed      = fault.New(fault.Unavailable, "watch stream closed")
)

// Kind is the type of a Message.
type Kind uint8

// The kinds of messages.
const (
	Events Kind = iota
	Progress
	Canceled
)

// Request describes a watch on the keys in Span.
type Request struct {
	Span           storage.Span
	StartRevision  int64 // 0 starts at the next revision
	ID             int64 // if 0, the stream assigns an ID
	PrevKV         bool  // the watcher will call Event.Prev; previous versions are read only if this is set
	NoPut          bool
	NoDelete       bool
	ProgressNotify bool
	Separate       bool // each revision gets its own message, unless the watch is catching up
}

// Message is a message on a stream. The events of one revision are always in the same message.
// Several revisions are combined only as long as the message stays small.
type Message struct {
	ID              int64 // -1 addresses all watches on the stream
	Kind            Kind
	Events          []*Event
	Revision        int64 // all events up to this revision have been delivered; for Canceled, the store's revision
	CompactRevision int64 // for Canceled, nonzero if the start revision was compacted
	Reason          error // set for Canceled
}

// watcher is the state of one watch. The first group of fields is immutable.
type watcher struct {
	stream          *Stream
	id              int64
	span            storage.Span
	noPut, noDelete bool
	prev            bool
	notify          bool
	separate        bool
	slot            int           // position among the watchers of the same span; guarded by the hub's lock for that span
	batch           []*Event      // events for this watcher in the current Dispatch; used only by the applier
	pending         []*Event      // stream.mu guards this field and the following fields
	queued          bool          // the watcher is in stream.ready
	lagging         bool          // new events are not queued; Recv reads them from the space
	inLag           *list.Element // if lagging, the element in stream.lag
	next            int64         // if lagging, the next revision to read
	missed          int64         // if lagging, the latest revision that was not queued
	from            int64         // if not lagging, events before this revision are ignored
	sent            bool          // events were delivered since the last progress notification
	progressQueued  bool
	canceled        bool
}

// wants reports whether w's filters accept events of type t.
func (w *watcher) wants(t mvcc.EventType) bool {
	return !(t == mvcc.EventPut && w.noPut || t == mvcc.EventDelete && w.noDelete)
}

// item is an element of a stream's queue: either a watcher with pending events or a complete
// message.
type item struct {
	w   *watcher
	msg *Message
}

// Stream holds the watches of one client in one space. Watch, Cancel, RequestProgress and Close may
// be called from any goroutine. Recv must not be called concurrently with itself.
type Stream struct {
	hub *Hub
	who policy.Principal

	wakeup  chan struct{} // capacity 1
	backlog backlog       // used only by Recv
	work    *turns.Work   // used only by Recv; see Limit
	memory  Memory

	reserving   *watcher    // the watch that has asked for memory, or nil; used only by Recv
	needsMemory atomic.Bool // lagging watches wait until that memory is ready

	mu             sync.Mutex
	watches        map[int64]*watcher
	nextID         int64
	ready          []item
	lag            list.List // the lagging watchers
	laggingFirst   bool      // the next Recv serves lagging watchers first
	buffered       int64     // total size of the pending events
	progressWanted bool
	progressQueued *Message // the response to RequestProgress that is in ready, or nil
	delivered      int64    // latest revision of an event that Recv has returned or holds in its backlog
	nextProgress   time.Time
	authEpoch      uint64 // value of hub.authEpoch when the watches were last authorized
	closed         bool
}

// NewStream opens a stream for who. The caller must close it.
func (h *Hub) NewStream(who policy.Principal) *Stream {
	s := &Stream{hub: h, who: who, wakeup: make(chan struct{}, 1), watches: map[int64]*watcher{}}
	s.authEpoch = h.authEpoch.Load()
	h.addStream(s)
	if h.closed.Load() {
		s.Close()
	}
	return s
}

// Watch starts a watch and returns its ID. If the start revision has been compacted, Recv reports
// the error. A caller that needs to know the first revision of the watch should first call
// core.Core.Header and set StartRevision to Header.Revision + 1.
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
	w := &watcher{stream: s, id: id, span: r.Span, noPut: r.NoPut, noDelete: r.NoDelete, prev: r.PrevKV, notify: r.ProgressNotify, separate: r.Separate}
	s.watches[id] = w
	s.hub.add(w)
	// From here on, Dispatch delivers every unpublished revision to w.
	now := s.hub.published.Load()
	w.from = now + 1
	switch {
	case r.StartRevision > now:
		w.from = r.StartRevision
	case r.StartRevision > 0:
		w.lagging, w.next, w.missed = true, r.StartRevision, now
		w.inLag = s.lag.PushBack(w)
		s.wake()
	}
	if w.notify && s.nextProgress.IsZero() {
		s.nextProgress = s.hub.opt.Clock().Add(s.hub.opt.progressDelay())
	}
	if onWatch := s.hub.opt.OnWatch; onWatch != nil {
		onWatch(s.who, r.Span, cmp.Or(r.StartRevision, w.from))
	}
	return id, nil
}

// Cancel cancels a watch. It returns false if there is no watch with that ID. After Cancel returns,
// only a Recv call that was already in progress may still return a message for the watch.
func (s *Stream) Cancel(id int64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	w := s.watches[id]
	if w == nil {
		return false
	}
	if s.removeLocked(w); w.lagging {
		s.wake() // Recv may be waiting for the watch's turn
	}
	return true
}

func (s *Stream) removeLocked(w *watcher) {
	delete(s.watches, w.id)
	w.canceled = true
	s.buffered -= pendingBytes(w.pending)
	w.pending = nil
	if w.lagging {
		s.lag.Remove(w.inLag)
	}
	s.hub.remove(w)
}

// RequestProgress requests a progress message with ID -1. The message indicates that all watches on
// the stream have been served up to its revision. The message is sent once no watch is lagging. No
// message is sent if the stream has no watches or has a watch that starts at a future revision.
func (s *Stream) RequestProgress() {
	s.mu.Lock()
	s.progressWanted = true
	s.mu.Unlock()
	s.wake()
}

// Close closes the stream. A Recv call in progress returns ErrClosed.
func (s *Stream) Close() {
	s.hub.removeStream(s)
	s.mu.Lock()
	if !s.closed {
		s.closed = true
		for _, id := range s.idsLocked() { // the order of removals determines the order of the remaining watchers
			s.removeLocked(s.watches[id])
		}
		s.ready = nil
	}
	s.mu.Unlock()
	s.wake()
}

func (s *Stream) wake() { wait.Signal(s.wakeup) }

func pendingBytes(events []*Event) (n int64) {
	for _, e := range events {
		n += e.size()
	}
	return n
}

// push moves the events that the applier has collected in w.batch to the queue. If the client is
// reading too slowly, the events are dropped and later reread by Recv.
func (s *Stream) push(w *watcher) {
	events := w.batch
	w.batch = nil
	last := events[len(events)-1].KV.ModRevision
	s.mu.Lock()
	defer s.mu.Unlock()
	if w.canceled {
		return
	}
	if w.lagging {
		w.missed = last
		return
	}
	for len(events) > 0 && events[0].KV.ModRevision < w.from {
		events = events[1:]
	}
	if len(events) == 0 {
		return
	}
	size := pendingBytes(events)
	fits := s.buffered == 0 || s.buffered+size <= s.hub.opt.StreamBytes
	if len(events) > hugeEvents { // the events are shared, and reading them again would take as much memory
		fits = s.buffered <= s.hub.opt.StreamBytes
	}
	if !fits {
		w.lagging, w.next, w.missed = true, events[0].KV.ModRevision, last
		w.inLag = s.lag.PushBack(w)
		s.hub.slow.Add(1)
		s.wake()
		return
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
}

// fallBehind marks every watch as lagging. Each watch then reads the events in the range (served,
// revision] from the space.
func (s *Stream) fallBehind(served, revision int64) {
	s.mu.Lock()
	for _, id := range s.idsLocked() {
		w := s.watches[id]
		if !w.lagging {
			w.lagging, w.next = true, max(w.from, served+1)
			w.inLag = s.lag.PushBack(w)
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

// Recv returns the next message. It reads from the space on behalf of lagging watches, so that a
// slow client does not slow down writers.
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
		if w == nil || !s.laggingFirst {
			if m := s.popLocked(); m != nil || s.backlog.w != nil {
				s.laggingFirst = true
				s.mu.Unlock()
				if m != nil {
					return m, nil
				}
				return s.deliver()
			}
		}
		s.laggingFirst = false
		lags, abandoned := s.lag.Len() > 0, s.reserving != nil && s.reserving.canceled
		s.mu.Unlock()
		if abandoned {
			s.releaseMemory()
			s.work.End()
			continue
		}
		if w != nil {
			if m, err := s.catchUp(ctx, w); m != nil || err != nil {
				return m, err
			}
			continue
		}
		if !lags {
			s.releaseMemory()
			s.work.End()
		}
		select {
		case <-s.wakeup:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// laggingLocked returns the lagging watch whose turn it is. It returns nil if that watch has queued
// events, because those events are older and must be delivered first.
func (s *Stream) laggingLocked() *watcher {
	first := s.lag.Front()
	if first == nil || s.needsMemory.Load() {
		return nil
	}
	if s.reserving != nil {
		return s.reserving
	}
	s.lag.MoveToBack(first)
	if w := first.Value.(*watcher); len(w.pending) == 0 {
		return w
	}
	return nil
}

// popLocked dequeues the next item. A complete message is returned directly. The events of any
// other item are moved to the backlog.
func (s *Stream) popLocked() *Message {
	for len(s.ready) > 0 {
		it := s.ready[0]
		s.ready[0] = item{}
		s.ready = s.ready[1:]
		if len(s.ready) == 0 {
			s.ready = nil
		}
		if it.w == nil {
			if it.msg == s.progressQueued {
				s.progressQueued = nil
			}
			if it.msg.Kind == Progress && s.lag.Len() > 0 {
				s.progressWanted = true // a watch has since fallen behind, so send the notification later
				continue
			}
			if it.msg.Kind == Progress && it.msg.Revision < s.delivered {
				// Newer events have already been delivered. A client that reconnected from this
				// revision would receive duplicate events.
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
		if events := s.dequeueLocked(w); len(events) > 0 {
			s.takeLocked(w, events, 0)
			s.backlog.separate = w.separate
			break
		}
	}
	return nil
}

// dequeueLocked removes the pending events of w. Events that are newer than a queued progress
// message stay pending and move behind that message. Delivering them first would make the message
// obsolete, and busy watches could then postpone the response to RequestProgress indefinitely.
func (s *Stream) dequeueLocked(w *watcher) []*Event {
	events := w.pending
	w.pending = nil
	if p := s.progressQueued; p != nil {
		if n := slices.IndexFunc(events, func(e *Event) bool { return e.KV.ModRevision > p.Revision }); n >= 0 {
			events, w.pending, w.queued = events[:n], slices.Clone(events[n:]), true
			s.ready = append(s.ready, item{w: w})
		}
	}
	s.buffered -= pendingBytes(events)
	return events
}

// takeLocked makes events the backlog. w must have no other events up to revision through or up to
// the last of these events, whichever is later.
func (s *Stream) takeLocked(w *watcher, events []*Event, through int64) {
	last := events[len(events)-1].KV.ModRevision
	w.sent = true
	s.delivered = max(s.delivered, last)
	s.backlog = backlog{w: w, events: events, through: max(through, last)}
}

// progressLocked responds to RequestProgress once no watch is lagging. The response is queued
// behind all events up to its revision.
func (s *Stream) progressLocked() {
	if !s.progressWanted || s.progressQueued != nil || s.lag.Len() > 0 {
		return
	}
	if s.delivered > s.hub.dispatched.Load() { // Recv has already returned an event from the Dispatch in progress
		s.hub.awaited.Store(true)
		if s.delivered > s.hub.dispatched.Load() {
			return // Dispatch will wake the stream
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
	s.progressQueued = &Message{ID: -1, Kind: Progress, Revision: revision}
	s.ready = append(s.ready, item{msg: s.progressQueued})
}

// progressSlack is half the period at which a member calls Tick, so that a notification is sent at
// the nearest tick. Waiting for the next tick would double an interval of one period.
const progressSlack = 50 * time.Millisecond

// tick queues a progress notification for each watch that has progress notifications enabled and
// has received no events since its last notification.
func (s *Stream) tick(now time.Time, revision int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.nextProgress.IsZero() || now.Add(progressSlack).Before(s.nextProgress) {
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
