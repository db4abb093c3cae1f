package watch

import (
	"hash/maphash"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/base/faultinject"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// keyShards is the number of locks for the watchers of single keys: a power of two.
const keyShards = 32

// Source reads the space for a hub, and checks rights on it. Core implements it.
type Source interface {
	// Events reads events, as mvcc.Space.Events does. Values are not decrypted.
	Events(span storage.Span, from, to int64, maxRevs, maxBytes int) (revs []mvcc.RevisionEvents, next int64, err error)
	// KeyAt returns the version of key that was written at revision, decrypted; false if it has been compacted.
	KeyAt(key []byte, revision int64) (mvcc.KV, bool, error)
	// KeyBefore returns the newest version of key that is older than revision, decrypted; false if there is none, or if it has been
	// compacted.
	KeyBefore(key []byte, revision int64) (mvcc.KV, bool, error)
	// Decrypter returns a function that decrypts a stored value; nil if values are stored in plain text.
	Decrypter() func(kv *mvcc.KV) ([]byte, error)
	// Authorize returns an error unless who may read the keys of span now. It records a refusal.
	Authorize(who policy.Principal, span storage.Span) error
}

// Options are the options of a hub. All of them are required.
type Options struct {
	StreamBytes      int64         // events queued for one stream
	ProgressInterval time.Duration // between progress notifications
	Clock            func() time.Time
	Random           func() (uint64, error)
	Logger           *slog.Logger
}

// progressDelay returns the interval of progress notifications, up to a tenth longer so that streams do not all send at once.
func (o *Options) progressDelay() time.Duration {
	n, err := o.Random()
	if err != nil {
		return o.ProgressInterval
	}
	return o.ProgressInterval + time.Duration(n%uint64(max(o.ProgressInterval/10, 1)))
}

// Hub distributes the events of one space to its watchers. Only the applier calls Dispatch and Reset. Dispatch publishes the newest
// revision before it looks for watchers. So a new watcher gets every revision that was not published yet through Dispatch, and reads
// the older ones from the space.
type Hub struct {
	source Source
	opt    Options

	published     atomic.Int64 // newest revision that readers see
	dispatched    atomic.Int64 // all events up to this revision are in the queues of the streams, except for lagging watches
	awaited       atomic.Bool  // a stream waits until dispatched grows
	watches       atomic.Int64
	subscriptions atomic.Int64
	slow          atomic.Int64  // see Counters
	rights        atomic.Uint64 // number of changes of rights
	closed        atomic.Bool

	seed   maphash.Seed
	shards [keyShards]keyShard
	spans  struct {
		sync.Mutex
		tree spanTree
	}

	mu      sync.Mutex // leaf
	streams map[*Stream]struct{}
	order   []*Stream // the same, in order of creation

	recent  recent
	touched []*watcher // scratch of Dispatch
}

type keyShard struct {
	sync.Mutex
	keys      map[string][]*watcher
	notifiers map[string]*notifiers
}

// NewHub returns a hub for a space whose newest revision is revision.
func NewHub(source Source, revision int64, o Options) *Hub {
	h := &Hub{source: source, opt: o, seed: maphash.MakeSeed(), streams: map[*Stream]struct{}{}}
	for i := range h.shards {
		h.shards[i].keys = map[string][]*watcher{}
		h.shards[i].notifiers = map[string]*notifiers{}
	}
	h.published.Store(revision)
	h.dispatched.Store(revision)
	return h
}

// Counters are the numbers of a hub for metrics.
type Counters struct {
	Watches       int64 // open now
	Subscriptions int64 // open now
}

// Counters returns the hub's numbers.
func (h *Hub) Counters() Counters {
	return Counters{Watches: h.watches.Load(), Subscriptions: h.subscriptions.Load()}
}

func (h *Hub) shard(key []byte) *keyShard {
	return &h.shards[maphash.Bytes(h.seed, key)&(keyShards-1)]
}

// add adds w to the watchers that Dispatch finds.
func (h *Hub) add(w *watcher) {
	h.watches.Add(1)
	if w.span.SingleKey() {
		s := h.shard(w.span.Start)
		s.Lock()
		s.keys[string(w.span.Start)] = append(s.keys[string(w.span.Start)], w)
		s.Unlock()
		return
	}
	h.spans.Lock()
	h.spans.tree.add(w)
	h.spans.Unlock()
}

// remove removes w from the watchers that Dispatch finds.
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

// Dispatch gives the events of revisions up to and including revision to their watchers. The caller is the applier; it never waits
// for a reader.
func (h *Hub) Dispatch(revs []mvcc.RevisionEvents, revision int64) {
	h.published.Store(revision)
	lagging := false
	if h.watches.Load() > 0 || h.subscriptions.Load() > 0 {
		for i := range revs {
			if faultinject.DropEvent.Planted() && revs[i].Revision%32 == 0 {
				continue
			}
			h.match(&revs[i])
		}
		for _, w := range h.touched {
			lagging = w.stream.push(w) && !w.prev || lagging
		}
		clear(h.touched)
		h.touched = h.touched[:0]
	}
	h.recent.add(revs, h.source, lagging)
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

// all returns the streams in the order of their creation.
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

// Recheck makes every stream check its rights again before it delivers anything more.
func (h *Hub) Recheck() {
	h.rights.Add(1)
	h.wakeAll()
}

// Reset is called by the applier after the space was replaced by another one, whose newest revision is revision. Watchers read the
// events that they have not received yet from the new space.
func (h *Hub) Reset(revision int64) {
	h.recent.forget()
	served := h.published.Swap(revision)
	for _, s := range h.all() {
		s.fallBehind(served, revision)
	}
	h.dispatched.Store(revision)
}

// Tick sends progress notifications that are due.
func (h *Hub) Tick(now time.Time) {
	if h.watches.Load() == 0 {
		return
	}
	revision := h.dispatched.Load()
	for _, s := range h.all() {
		s.tick(now, revision)
	}
}

// Close closes every stream. Streams that are opened later are closed at once. Subscriptions stay open.
func (h *Hub) Close() {
	h.closed.Store(true)
	for _, s := range h.all() {
		s.Close()
	}
}
