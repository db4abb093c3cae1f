package watch

import (
	"hash/maphash"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/base/faultinject"
	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// keyShards is the number of lock shards for single-key watchers. It must be a power of two.
const keyShards = 32

// Source reads a space and checks permissions on behalf of a hub. Package core implements it.
type Source interface {
	// Events reads events as part of work, as mvcc.Space.Events does. Values are not decrypted.
	Events(work *turns.Work, span storage.Span, from, to int64, maxRevs, maxBytes int) (revs []mvcc.RevisionEvents, next int64, err error)
	// CompactRevision returns the oldest revision that a watch can start at.
	CompactRevision() int64
	// Versions opens the current state of the space, for reads that are part of work.
	Versions(work *turns.Work) (Versions, error)
	// Decrypter returns a function that decrypts a stored value, or nil if values are stored in
	// plaintext.
	Decrypter() func(kv *mvcc.KV) ([]byte, error)
	// Authorize returns an error unless the principal currently has permission to read the keys in
	// span. Denials are recorded in the audit log.
	Authorize(who policy.Principal, span storage.Span) error
}

// Versions is like mvcc.Versions, but returns decrypted values.
type Versions interface {
	Previous(e *mvcc.Event) (mvcc.KV, bool, error)
	Close() error
}

// Options configures a Hub. All fields except OnWatch are required.
type Options struct {
	StreamBytes      int64         // maximum size of the events queued per stream
	ProgressInterval time.Duration // interval between progress notifications
	Clock            func() time.Time
	Random           func() (uint64, error)
	Logger           *slog.Logger
	// OnWatch is called with the first revision of each new watch, while its stream is locked.
	OnWatch func(who policy.Principal, span storage.Span, from int64)
}

// progressDelay returns the interval between progress notifications with up to 10% jitter, so that
// streams do not all send at once.
func (o *Options) progressDelay() time.Duration {
	n, err := o.Random()
	if err != nil {
		return o.ProgressInterval
	}
	return o.ProgressInterval + time.Duration(n%uint64(max(o.ProgressInterval/10, 1)))
}

// Hub distributes the events of one space to its watchers. Only the applier calls Dispatch and
// Reset. Dispatch publishes the latest revision before it looks up watchers. A new watcher
// therefore receives all unpublished revisions through Dispatch, and reads older revisions from the
// space.
type Hub struct {
	source Source
	opt    Options

	published     atomic.Int64 // latest revision visible to readers
	dispatched    atomic.Int64 // all events up to this revision have been queued, except for lagging watches
	awaited       atomic.Bool  // a stream is waiting for dispatched to advance
	watches       atomic.Int64
	subscriptions atomic.Int64
	slow          atomic.Int64  // see Counters
	authEpoch     atomic.Uint64 // number of permission changes
	closed        atomic.Bool

	seed   maphash.Seed
	shards [keyShards]keyShard
	spans  struct {
		sync.Mutex
		tree spanTree
	}

	mu      sync.Mutex // leaf lock
	streams map[*Stream]struct{}
	order   []*Stream // streams in order of creation

	segments atomic.Pointer[segments] // replaced with the space
	touched  []*watcher               // scratch buffer for Dispatch
}

type keyShard struct {
	sync.Mutex
	keys      map[string][]*watcher
	notifiers map[string]*notifiers
}

// NewHub returns a hub for a space that is currently at revision.
func NewHub(source Source, revision int64, o Options) *Hub {
	h := &Hub{source: source, opt: o, seed: maphash.MakeSeed(), streams: map[*Stream]struct{}{}}
	for i := range h.shards {
		h.shards[i].keys = map[string][]*watcher{}
		h.shards[i].notifiers = map[string]*notifiers{}
	}
	h.segments.Store(new(segments))
	h.published.Store(revision)
	h.dispatched.Store(revision)
	return h
}

// Counters holds the metrics of a hub.
type Counters struct {
	Watches       int64 // currently open
	Subscriptions int64 // currently open
}

// Counters returns the hub's metrics.
func (h *Hub) Counters() Counters {
	return Counters{Watches: h.watches.Load(), Subscriptions: h.subscriptions.Load()}
}

func (h *Hub) shard(key []byte) *keyShard {
	return &h.shards[maphash.Bytes(h.seed, key)&(keyShards-1)]
}

// add registers w so that Dispatch finds it.
func (h *Hub) add(w *watcher) {
	h.watches.Add(1)
	if w.span.SingleKey() {
		s := h.shard(w.span.Start)
		s.Lock()
		s.keys[string(w.span.Start)] = addWatcher(s.keys[string(w.span.Start)], w)
		s.Unlock()
		return
	}
	h.spans.Lock()
	h.spans.tree.add(w)
	h.spans.Unlock()
}

// remove unregisters w so that Dispatch no longer finds it.
func (h *Hub) remove(w *watcher) {
	h.watches.Add(-1)
	if w.span.SingleKey() {
		s := h.shard(w.span.Start)
		s.Lock()
		left := removeWatcher(s.keys[string(w.span.Start)], w)
		if len(left) == 0 {
			delete(s.keys, string(w.span.Start))
		} else {
			s.keys[string(w.span.Start)] = left
		}
		s.Unlock()
		return
	}
	h.spans.Lock()
	h.spans.tree.remove(w)
	h.spans.Unlock()
}

// Dispatch delivers the events up to and including revision to their watchers. It is called by the
// applier and never waits for a reader.
func (h *Hub) Dispatch(revs []mvcc.RevisionEvents, revision int64) {
	h.published.Store(revision)
	if h.watches.Load() > 0 || h.subscriptions.Load() > 0 {
		for i := range revs {
			if faultinject.DropEvent.Planted() && revs[i].Revision%32 == 0 {
				continue
			}
			h.match(&revs[i])
		}
		for _, w := range h.touched {
			w.stream.push(w)
		}
		clear(h.touched)
		h.touched = h.touched[:0]
	}
	h.dispatched.Store(revision)
	if h.awaited.Load() && h.awaited.Swap(false) {
		h.wakeAll()
	}
}

func (h *Hub) match(rev *mvcc.RevisionEvents) {
	var shared *Event
	var event *mvcc.Event
	offer := func(w *watcher) {
		if !w.wants(event.Type) {
			return
		}
		if shared == nil {
			shared = newEvent(*event, h.source)
		}
		if len(w.batch) == 0 {
			h.touched = append(h.touched, w)
		}
		w.batch = append(w.batch, shared)
	}
	visit := func(n *spanNode) {
		for _, w := range n.watchers {
			offer(w)
		}
		n.notifiers.notify(rev.Revision)
	}
	h.spans.Lock()
	defer h.spans.Unlock()
	for i := range rev.Events {
		event, shared = &rev.Events[i], nil
		s := h.shard(event.KV.Key)
		s.Lock()
		for _, w := range s.keys[string(event.KV.Key)] {
			offer(w)
		}
		if l := s.notifiers[string(event.KV.Key)]; l != nil {
			l.notify(rev.Revision)
		}
		s.Unlock()
		h.spans.tree.stab(event.KV.Key, visit)
	}
}

func (h *Hub) addStream(s *Stream) {
	h.mu.Lock()
	h.streams[s] = struct{}{}
	h.order = append(h.order, s)
	h.mu.Unlock()
}

func (h *Hub) removeStream(s *Stream) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if _, ok := h.streams[s]; !ok {
		return
	}
	delete(h.streams, s)
	if len(h.order) > 2*len(h.streams)+16 {
		kept := make([]*Stream, 0, len(h.streams))
		for _, o := range h.order {
			if _, ok := h.streams[o]; ok {
				kept = append(kept, o)
			}
		}
		h.order = kept
	}
}

// all returns the streams in order of creation.
func (h *Hub) all() []*Stream {
	h.mu.Lock()
	defer h.mu.Unlock()
	streams := make([]*Stream, 0, len(h.streams))
	for _, s := range h.order {
		if _, ok := h.streams[s]; ok {
			streams = append(streams, s)
		}
	}
	return streams
}

func (h *Hub) wakeAll() {
	for _, s := range h.all() {
		s.wake()
	}
}

// Recheck makes every stream recheck its permissions before it delivers any more messages.
func (h *Hub) Recheck() {
	h.authEpoch.Add(1)
	h.wakeAll()
}

// Reset is called by the applier after the space has been replaced, with the revision of the new
// space. Watchers read any undelivered events from the new space.
func (h *Hub) Reset(revision int64) {
	h.segments.Store(new(segments))
	served := h.published.Swap(revision)
	for _, s := range h.all() {
		s.fallBehind(served, revision)
	}
	h.dispatched.Store(revision)
}

// Tick sends progress notifications that are due, and drops the events that no watch is reading.
func (h *Hub) Tick(now time.Time) {
	h.segments.Load().expire()
	if h.watches.Load() == 0 {
		return
	}
	revision := h.dispatched.Load()
	for _, s := range h.all() {
		s.tick(now, revision)
	}
}

// Close closes every stream. Streams opened afterwards are closed immediately. Subscriptions stay
// open.
func (h *Hub) Close() {
	h.closed.Store(true)
	for _, s := range h.all() {
		s.Close()
	}
}
