package core

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// Only the limits of quotas are replicated. Each member measures the prefixes for itself, and checks a
// write before it proposes the write, so apply does not depend on quotas. Between two compactions a
// prefix only grows, by the size of its events. A scan is needed only at the start and after a compaction.

// errPrefixQuota has the reason of etcd's error, which clients already handle.
var errPrefixQuota = state.ErrNoSpace.WithHint("the write would exceed the quota of its prefix; see `holdfast quota list`")

// meter tracks the logical size of a prefix that has a quota.
type meter struct {
	space   mvcc.SpaceID
	prefix  []byte
	limit   atomic.Int64
	used    atomic.Int64 // too low during the first scan, and too high from a compaction until the next scan
	pending atomic.Int64 // growth of the writes that this member has accepted, and that are in flight

	refusals refusalTally

	// meters.mu guards these fields.
	written   int64        // size of all events since the meter was created
	measured  bool         // a scan has finished
	compacted int64        // the space's compact revision when that scan began
	wanted    *roomRequest // nil unless writes wait for room

	short shortfall // used only by Prefixes.Measure
}

// meters holds a meter for each quota.
type meters struct {
	list atomic.Pointer[[]*meter] // nil if there is no quota
	wake chan struct{}            // capacity 1; signaled if a scan may be due

	mu       sync.Mutex                    // leaf lock
	revision [mvcc.SpaceConsulKV + 1]int64 // of each space, up to which the events are counted
	progress chan struct{}                 // closed and replaced after each scan
}

func (s *meters) all() []*meter {
	if list := s.list.Load(); list != nil {
		return *list
	}
	return nil
}

// load reads the quotas of m. It continues the given meters if their quotas still exist.
func (s *meters) load(m *state.Machine, previous []*meter) error {
	quotas, err := readQuotas(m)
	var list []*meter
	for _, q := range quotas {
		x := &meter{space: q.Space, prefix: []byte(q.Prefix)}
		if i := slices.IndexFunc(previous, func(p *meter) bool { return p.space == x.space && bytes.Equal(p.prefix, x.prefix) }); i >= 0 {
			x = previous[i]
		}
		if before := x.limit.Swap(q.Limit); q.Limit > before {
			x.refusals.resolve()
		}
		list = append(list, x)
	}
	s.count(m, nil, nil)
	if s.list.Store(&list); list == nil {
		s.list.Store(nil)
	}
	wait.Signal(s.wake)
	return err
}

// applied counts the events of applied entries, and follows changes of the quotas. Only the applier
// calls it, before the callers receive their results.
func (s *meters) applied(m *state.Machine, out *state.Outcome) error {
	list := s.all()
	if list != nil {
		sizes := make([]int64, len(list))
		for i, x := range list {
			sizes[i] = sizeOfEvents(out.Events[x.space], x.prefix)
		}
		if s.count(m, list, sizes); len(out.Effects.Compacted) > 0 {
			wait.Signal(s.wake)
		}
	}
	if sizeOfEvents(out.Events[mvcc.SpaceSystem], []byte(quotaRows)) > 0 {
		return s.load(m, list)
	}
	return nil
}

// count adds sizes to the meters in list, which then include the current revisions of m.
func (s *meters) count(m *state.Machine, list []*meter, sizes []int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, x := range list {
		x.written += sizes[i]
		x.used.Add(sizes[i])
	}
	for _, space := range [...]mvcc.SpaceID{mvcc.SpaceEtcd, mvcc.SpaceConsulKV} {
		s.revision[space] = m.Space(space).Revision()
	}
}

func sizeOfEvents(revisions []mvcc.RevisionEvents, prefix []byte) (size int64) {
	for _, r := range revisions {
		for i := range r.Events {
			if kv := &r.Events[i].KV; bytes.HasPrefix(kv.Key, prefix) {
				size += mvcc.VersionBytes(kv.Key, len(kv.Value))
			}
		}
	}
	return size
}

// reserve adds size to the pending growth, unless that would exceed the limit.
func (x *meter) reserve(size int64) bool {
	for {
		pending := x.pending.Load()
		if x.used.Load()+pending+size > x.limit.Load() {
			return false
		}
		if x.pending.CompareAndSwap(pending, pending+size) {
			return true
		}
	}
}

// reservation holds the room of a write in flight below each prefix that the write grows.
type reservation []room

type room struct {
	*meter
	size int64
}

func (held reservation) release() {
	for _, r := range held {
		r.pending.Add(-r.size)
	}
}

// reserve reserves room for r, or returns a meter whose limit r would exceed.
func (s *meters) reserve(b *base, r state.Request) (held reservation, full *meter) {
	for _, x := range s.all() {
		size, exempt := x.growth(b, r)
		if size == 0 {
			continue
		}
		if exempt {
			x.pending.Add(size) // A release needs no room, but leaves less for other writes.
		} else if !x.reserve(size) {
			held.release()
			return nil, x
		}
		held = append(held, room{x, size})
	}
	return held, nil
}

// checkPrefixQuotas rejects a request that would exceed the quota of a prefix. A member first catches up
// if it is about to refuse the request, or if its meters may lack many committed writes.
func checkPrefixQuotas(b *base, ctx context.Context, r state.Request) (reservation, error) {
	held, full := b.meters.reserve(b, r)
	if full == nil && (held == nil || !b.lag.behind.Load()) {
		return held, nil
	}
	held.release()
	if err := b.linearize(ctx); err != nil {
		return nil, err
	}
	if held, full = reserveOnDemand(b, ctx, r); full == nil {
		return held, nil
	}
	notePrefixRefusal(b, full)
	return nil, errPrefixQuota
}

// due reports whether x needs a scan. The caller holds s.mu.
func (x *meter) due(m *state.Machine) bool {
	return !x.measured || x.compacted != m.Space(x.space).CompactRevision()
}

// Measure scans the prefixes that have quotas whenever that is due, and makes room for the writes that
// wait for it, until ctx is done. The caller runs it in a goroutine.
func (p *Prefixes) Measure(ctx context.Context) {
	for {
		select {
		case <-p.meters.wake:
		case <-ctx.Done():
			return
		}
		began := time.Now()
		for _, x := range p.meters.all() {
			if err := p.measure(ctx, x); err != nil && p.checkRunning(ctx) == nil {
				p.log.Error("failed to measure a prefix for its quota; retrying", "error", err)
				wait.For(ctx, time.Second)
				wait.Signal(p.meters.wake)
			}
			if err := p.serveRoom(ctx, x); err != nil && p.checkRunning(ctx) == nil {
				p.log.Warn("failed to compact history for the quota of a prefix", "error", err)
			}
		}
		wait.For(ctx, time.Since(began)) // frequent compactions must not occupy a processor
	}
}

func (p *Prefixes) measure(ctx context.Context, x *meter) error {
	s, g := &p.meters, p.acquire()
	s.mu.Lock()
	due, written, compacted := x.due(g.machine), x.written, g.machine.Space(x.space).CompactRevision()
	cursor := mvcc.UsageScan{Span: state.PrefixSpan(string(x.prefix)), Revision: s.revision[x.space]}
	s.mu.Unlock()
	g.release()
	var total int64
	for more := due; more && slices.Contains(s.all(), x); {
		var size int64
		next := cursor
		err := p.readStale(p.system, func(m *state.Machine, _ policy.Principal) (err error) {
			size, next = 0, cursor
			more, err = next.Step(m.Space(x.space), m.Engine(), usageStep, func(_ []byte, n int64, _ bool) { size += n })
			return err
		})
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
		total, cursor = total+size, next
		s.mu.Lock()
		if !more || !x.measured { // a part of the first scan can already show that the prefix is full
			x.used.Store(total + x.written - written)
		}
		if !more {
			x.measured, x.compacted = true, compacted
			close(s.progress)
			s.progress = make(chan struct{})
		}
		s.mu.Unlock()
	}
	return nil
}
