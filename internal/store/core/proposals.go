package core

import (
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/base/buffers"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/faultinject"
	"holdfast.dev/holdfast/internal/store/state"
)

// The states of a waiter. Only one goroutine can move a waiter out of the waiting state.
const (
	waiting uint32 = iota
	answered
	abandoned
)

// waiter is a request that is waiting to be applied. A waiter is either in the queue or in one
// batch of the ring. Code that removes a waiter from the queue or the ring must answer the waiter.
// A waiter is reused after its result has been read. An abandoned waiter is left to the garbage
// collector, because the queue or the ring still references it.
type waiter struct {
	call             state.Call
	size             int64
	flow             *flow
	arrival          uint64 // position in the order of arrival
	start            time.Time
	deadline         time.Time
	taken            time.Time // when the Raft log took the request
	state            atomic.Uint32
	index            uint64
	result           state.Result
	done             chan struct{} // capacity 1
	internalProposal               // used instead of done for internally generated requests
}

// internalProposal holds the waiter fields for internally generated requests. The callback is
// invoked from the applier, Tick or the Raft loop. If term is not 0, the request may be appended
// only while this member is the leader of that term. A request with a term is never forwarded,
// because another leader's expiry clocks have different deadlines.
type internalProposal struct {
	then func(r state.Result)
	term uint64
}

// proposals queues requests for the Raft log, tracks the batch of each request, and delivers the
// results. A request moves to another batch only if its first batch is known not to be in any log.
type proposals struct {
	mu      sync.Mutex
	name    state.Proposal // Seq is the sequence number of the last batch
	queue   fairQueue
	bytes   int64 // total size of the unanswered requests
	limit   int64
	ring    []slot // batches in flight, indexed by sequence number
	resends []resend
	oldest  uint64 // lower bound of the sequence numbers in the ring
	err     error  // set when stopped

	window  window
	flying  [2]int64 // cost in flight, by lane
	foreign int64    // total cost of the applied batches of other members

	pool    sync.Pool
	buffers buffers.Pool // for encoded batches
	calls   []state.Call // the batch between take and encode; used only by Next
}

type slot struct {
	seq        uint64
	lost       bool // the outcome of the batch is unknown
	leaderOnly bool // a request is bound to a term, so the batch must not be forwarded
	waiters    []*waiter
	cost       [2]int64 // share of proposals.flying
	taken      time.Time
	foreign    int64 // proposals.foreign when the batch was taken
}

// ringSlots limits the number of batches in flight. Usually only a few batches are in flight. If
// the ring wraps around, the oldest batches are treated as lost.
const ringSlots = 1024

// The timeout of a request is extended by largeTime for every largeBytes of its size, to allow for
// slow networks and disks. Requests queued behind a large request get the same extension.
const (
	largeBytes = 1 << 20
	largeTime  = 100 * time.Millisecond
)

func (p *proposals) setup(name state.Proposal, limit int64) {
	p.name, p.limit, p.oldest = name, limit, 1
	p.queue, p.window = newFairQueue(), window{size: firstWindow}
	p.ring = make([]slot, ringSlots)
	p.pool.New = func() any { return &waiter{done: make(chan struct{}, 1)} }
}

// submit queues a request of a connection. The caller then waits on the waiter's done channel,
// unless the request is an internalProposal.
func (p *proposals) submit(conn any, call state.Call, now time.Time, timeout time.Duration, e internalProposal) (*waiter, error) {
	w := p.pool.Get().(*waiter)
	w.call, w.size, w.start, w.internalProposal = call, int64(state.Size(call.Request))+64, now, e
	w.deadline = now.Add(timeout + largeTime*time.Duration(w.size/largeBytes))
	w.taken = time.Time{}
	w.state.Store(waiting)
	p.mu.Lock()
	err := p.err
	f := p.queue.flow(conn)
	if err == nil && !p.fitsLocked(f, w) {
		err = fault.ErrTooManyRequests
	}
	if err == nil {
		p.bytes += w.size
		p.queue.add(f, w)
	}
	p.mu.Unlock()
	if err != nil {
		p.recycle(w)
		return nil, err
	}
	return w, nil
}

// fitsLocked reports whether there is room for w. Above the limit, a further quarter is reserved
// for flows with a low load. A flow may use an eighth of what remains of that reserve, so that many
// heavy flows cannot exhaust it either.
func (p *proposals) fitsLocked(f *flow, w *waiter) bool {
	return p.bytes == 0 || p.bytes+w.size <= p.limit || f.load+w.cost() <= (p.limit-p.bytes+p.limit/4)/8
}

// dischargeLocked stops counting a request that has left both the queue and the ring.
func (p *proposals) dischargeLocked(w *waiter) {
	p.bytes -= w.size
	p.queue.addLoad(w.flow, -w.cost())
	w.flow = nil
}

func (p *proposals) recycle(w *waiter) {
	w.call, w.result, w.internalProposal, w.index = state.Call{}, state.Result{}, internalProposal{}, 0
	p.pool.Put(w)
}

// abandon marks w so that it will not be answered. It returns false if w has already been answered.
func (w *waiter) abandon() bool { return w.state.CompareAndSwap(waiting, abandoned) }

// answer delivers the result to w, unless w was abandoned. The caller must have removed w from the
// queue or the ring, and must not hold the lock.
func (p *proposals) answer(w *waiter, index uint64, r state.Result) {
	if !w.state.CompareAndSwap(waiting, answered) {
		return
	}
	if then := w.then; then != nil {
		p.recycle(w)
		then(r)
		return
	}
	w.index, w.result = index, r
	w.done <- struct{}{}
}

// Next implements replica.Source. It packs queued requests into one batch of at most maxBytes.
func (b *base) Next(maxBytes int) (data []byte, ok bool) {
	if data := b.proposals.nextResend(); data != nil && b.featureLevel() >= state.ResendLevel {
		return data, true
	}
	for {
		seq, waiters := b.proposals.take(int64(maxBytes), b.clock(), b.leads)
		if len(waiters) == 0 {
			return nil, false
		}
		data, err := b.proposals.encode(seq)
		if err == nil {
			return data, true
		}
		// A request that cannot be encoded has bypassed validation, which is a bug. Log it and
		// reject the whole batch.
		b.log.Error("failed to encode a batch", "requests", len(waiters), "error", err)
		b.proposals.finish(seq, 0, nil, state.Result{Err: err})
	}
}

// leads reports whether this member is currently the leader of term. It is called from the Raft
// loop, so the result holds until the batch that Next returns is appended or lost.
func (b *base) leads(term uint64) bool {
	s := b.replog.Status()
	return s.Self && s.Term == term
}

// take moves waiters from the queue to a new slot of the ring and records the time. It rejects
// internal proposals from a past term.
func (p *proposals) take(maxBytes int64, now time.Time, leads func(term uint64) bool) (uint64, []*waiter) {
	p.mu.Lock()
	var batch, deposed []*waiter
	var size int64
	var cost [2]int64
	p.calls = p.calls[:0]
	for w, lane := p.admitLocked(); w != nil; w, lane = p.admitLocked() {
		if w.state.Load() == abandoned || w.term != 0 && !leads(w.term) {
			p.queue.remove(w)
			p.dischargeLocked(w)
			deposed = append(deposed, w) // answer skips an abandoned request
			continue
		}
		// With half a window in each batch, one batch is synced while another is applied.
		if len(batch) > 0 && (size+w.size > maxBytes || cost[lane] >= p.window.limit()/2) {
			break
		}
		size += w.size
		cost[lane] += w.cost()
		p.flying[lane] += w.cost()
		w.taken = now
		if batch == nil {
			batch = make([]*waiter, 0, min(p.queue.length, 128))
		}
		batch, p.calls = append(batch, w), append(p.calls, w.call)
		if lane == mainLane {
			p.queue.charge(w)
		}
		p.queue.remove(w)
	}
	var forgotten []*waiter // waiters of a long-lost batch that still occupied the slot
	var seq uint64
	if len(batch) > 0 {
		seq = p.nextLocked()
		s := &p.ring[seq%ringSlots]
		forgotten = p.clearLocked(s)
		*s = slot{seq: seq, waiters: batch, leaderOnly: slices.ContainsFunc(batch, isLeaderOnly)}
		s.cost, s.taken, s.foreign = cost, now, p.foreign
	}
	p.mu.Unlock()
	for _, w := range deposed {
		p.answer(w, 0, state.Result{Err: ErrNotLeader})
	}
	for _, w := range forgotten {
		p.answer(w, 0, state.Result{Err: ErrTimeoutLeaderFail})
	}
	return seq, batch
}

func (p *proposals) nextLocked() uint64 {
	p.name.Seq++
	return p.name.Seq
}

// next returns the ID for a proposal that bypasses the queue.
func (p *proposals) next() state.Proposal {
	p.mu.Lock()
	defer p.mu.Unlock()
	name := p.name
	name.Seq = p.nextLocked()
	return name
}

// clearLocked empties a slot and returns its waiters.
func (p *proposals) clearLocked(s *slot) []*waiter {
	waiters := s.waiters
	for _, w := range waiters {
		if w != nil {
			p.dischargeLocked(w)
		}
	}
	p.landLocked(s)
	*s = slot{}
	return waiters
}

// encode encodes the batch that take has just returned. It must not read the waiters, which may
// already have timed out and been reused.
func (p *proposals) encode(seq uint64) ([]byte, error) {
	// Member and Boot are immutable. Seq is guarded by the lock.
	data, err := state.EncodeBatchInto(p.buffers.Get, state.Proposal{Member: p.name.Member, Boot: p.name.Boot, Seq: seq}, p.calls)
	clear(p.calls)
	return data, err
}

// release removes a batch from the ring and returns its waiters, with nil in place of each waiter
// that has already been answered. It returns nil if the batch is no longer in the ring.
func (p *proposals) release(seq uint64) []*waiter {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := &p.ring[seq%ringSlots]
	if s.seq != seq {
		return nil
	}
	return p.clearLocked(s)
}

// finish answers each request of a batch with its entry in results. If results is nil, every
// request is answered with fallback.
func (p *proposals) finish(seq, index uint64, results []state.Result, fallback state.Result) {
	for i, w := range p.release(seq) {
		if w == nil {
			continue
		}
		r := fallback
		if i < len(results) {
			r = results[i]
		}
		p.answer(w, index, r)
	}
}

// applied answers the requests in the batches that this member has proposed since it started.
func (p *proposals) applied(batches []state.AppliedBatch) {
	for i := range batches {
		b := &batches[i]
		if b.Proposal.Member == p.name.Member && b.Proposal.Boot == p.name.Boot {
			p.finish(b.Proposal.Seq, b.Index, b.Results, state.Result{Err: ErrTimeoutLeaderFail})
		}
	}
}

// Release implements replica.Source.
func (b *base) Recycle(data []byte) { b.proposals.buffers.Put(data) }

// Lost implements replica.Source. The requests of a dropped batch return to their flows. If the
// outcome of a batch is unknown, the batch is resent.
func (b *base) Lost(data []byte, err error) {
	batch, derr := state.DecodeBatch(data)
	if derr != nil {
		b.log.Error("the Raft log reported a lost proposal that is not a batch", "error", derr)
		return
	}
	if b.proposals.lost(batch.Proposal.Seq, data, isDropped(err) || faultinject.Repropose.Planted()) {
		b.replog.Wake()
	}
}

// lost requeues a dropped batch, or resends a batch whose outcome is unknown. It reports whether
// there are requests to propose again.
func (p *proposals) lost(seq uint64, data []byte, dropped bool) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := &p.ring[seq%ringSlots]
	if s.seq != seq {
		return false
	}
	p.landLocked(s)
	if !dropped || s.lost { // an earlier copy may be in a log even if this copy was dropped
		p.resendLocked(s, data)
		return true
	}
	for _, w := range s.waiters {
		if w != nil {
			p.queue.requeue(w)
		}
	}
	*s = slot{}
	return p.queue.length > 0
}

// expired is a waiter that has timed out. queued is set if the Raft log never received the request.
// lost is set if it is unknown whether its batch will be applied.
type expired struct {
	*waiter
	queued, lost bool
}

// unproposed wraps the error of a request that is known not to be in any Raft log.
type unproposed struct{ error }

// Unwrap returns the underlying error.
func (u unproposed) Unwrap() error { return u.error }

// expire removes and returns the requests that have timed out. The caller must answer them.
func (p *proposals) expire(now time.Time) (late []expired) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for p.oldest <= p.name.Seq && p.ring[p.oldest%ringSlots].seq != p.oldest {
		p.oldest++
	}
	// A request does not time out behind an earlier request that is in flight and has time left.
	earliest := uint64(math.MaxUint64)
	due := func(w *waiter) bool { return !now.Before(w.deadline) && w.arrival < earliest }
	for seq := p.oldest; seq <= p.name.Seq; seq++ {
		s := &p.ring[seq%ringSlots]
		if s.seq != seq {
			continue
		}
		left := 0
		for i, w := range s.waiters {
			switch {
			case w == nil:
			case due(w):
				p.dischargeLocked(w)
				s.waiters[i] = nil
				late = append(late, expired{waiter: w, lost: s.lost})
			default:
				left++
				earliest = min(earliest, w.arrival)
			}
		}
		if left == 0 {
			p.clearLocked(s)
		}
	}
	for _, w := range p.queue.removeWhile(due) {
		p.dischargeLocked(w)
		late = append(late, expired{waiter: w, queued: true})
	}
	p.queue.forgetIdle()
	return late
}

// stop fails all pending and future requests with err.
func (p *proposals) stop(err error) {
	p.mu.Lock()
	p.err = err
	all := p.queue.removeWhile(func(*waiter) bool { return true })
	for i := range p.ring {
		all = append(all, p.ring[i].waiters...)
		p.ring[i] = slot{}
	}
	p.bytes = 0
	p.mu.Unlock()
	for _, w := range all {
		if w != nil {
			p.answer(w, 0, state.Result{Err: err})
		}
	}
}
