package core

import (
	"sync"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/base/faultinject"
	"holdfast.dev/holdfast/internal/store/state"
)

// The states of a waiter. Only one goroutine can change it from waiting to another state.
const (
	waiting uint32 = iota
	answered
	abandoned
)

// waiter is one request that waits for the log. It is in the queue or in one batch of the ring; the code that removes it there has to
// answer it. After its answer was read, a waiter is reused. An abandoned one is left to the garbage collector, because the queue or the
// ring still points to it.
type waiter struct {
	call             state.Call
	size             int64
	start            time.Time
	deadline         time.Time
	taken            time.Time // when the log took it; only while requests are traced
	state            atomic.Uint32
	index            uint64
	result           state.Result
	done             chan struct{} // capacity 1
	internalProposal               // used instead of done if the request comes from core itself
}

// internalProposal is the part of a waiter for requests that come from core itself. then is called by the applier, by the clock or by the
// log's loop. If term is not 0, only this member may append the request, as the leader of that term: it is never forwarded to another
// leader, whose clocks have other times.
type internalProposal struct {
	then func(r state.Result)
	term uint64
}

// proposals queues requests for the log, remembers the batch of each request, and answers them. It never gives a request to the log
// twice, unless the log reports that the first proposal was dropped.
type proposals struct {
	mu     sync.Mutex
	name   state.Proposal // Seq: of the last batch
	queue  []*waiter
	head   int
	bytes  int64 // of all requests not yet answered
	limit  int64
	ring   []slot // batches under way, by sequence
	oldest uint64 // no batch before this one is in the ring
	err    error  // set when stopped

	pool  sync.Pool
	calls []state.Call // scratch of Next
}

type slot struct {
	seq     uint64
	lost    bool // the log does not know whether it will be applied
	waiters []*waiter
}

// ringSlots limits the batches that wait for the log. Usually there are only a few; when there are more, the others are lost.
const ringSlots = 1024

// A large request gets more time, because links and disks may be slow: largeTime for each largeBytes. Requests behind it get the same
// additional time before they time out.
const (
	largeBytes = 1 << 20
	largeTime  = 100 * time.Millisecond
)

func (p *proposals) setup(name state.Proposal, limit int64) {
	p.name, p.limit, p.oldest = name, limit, 1
	p.ring = make([]slot, ringSlots)
	p.pool.New = func() any { return &waiter{done: make(chan struct{}, 1)} }
}

// submit queues a request. The caller then waits for the waiter's done, except for an internalProposal.
func (p *proposals) submit(call state.Call, now time.Time, timeout time.Duration, e internalProposal) (*waiter, error) {
	w := p.pool.Get().(*waiter)
	w.call, w.size, w.start, w.internalProposal = call, int64(state.Size(call.Request))+64, now, e
	w.deadline = now.Add(timeout + largeTime*time.Duration(w.size/largeBytes))
	w.taken = time.Time{}
	w.state.Store(waiting)
	p.mu.Lock()
	err := p.err
	if err == nil && p.bytes > 0 && p.bytes+w.size > p.limit {
		err = ErrTooManyRequests
	}
	if err == nil {
		p.bytes += w.size
		p.queue = append(p.queue, w)
	}
	p.mu.Unlock()
	if err != nil {
		p.recycle(w)
		return nil, err
	}
	return w, nil
}

func (p *proposals) recycle(w *waiter) {
	w.call, w.result, w.internalProposal, w.index = state.Call{}, state.Result{}, internalProposal{}, 0
	p.pool.Put(w)
}

// abandon marks w so that it will not be answered. It returns false if w already has its answer.
func (w *waiter) abandon() bool { return w.state.CompareAndSwap(waiting, abandoned) }

// answer gives w its result, unless w was abandoned. The caller has removed w from the queue or the ring, and does not hold the lock.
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

// Next implements replica.Source: it packs waiting requests into one batch of at most maxBytes.
func (b *base) Next(maxBytes int) (data []byte, ok bool) {
	for {
		var now time.Time
		if b.tracer != nil {
			now = b.clock()
		}
		seq, waiters := b.proposals.take(int64(maxBytes), now, b.leads)
		if len(waiters) == 0 {
			return nil, false
		}
		data, err := b.proposals.encode(seq, waiters)
		if err == nil {
			return data, true
		}
		// A request that cannot be encoded was not validated, which is a bug: log it and refuse the whole batch.
		b.log.Error("a batch could not be encoded", "requests", len(waiters), "error", err)
		b.proposals.finish(seq, 0, nil, state.Result{Err: err})
	}
}

// leads reports whether this member leads in term now. The log's loop calls it, so the answer stays true until the batch that Next
// returns is appended or lost.
func (b *base) leads(term uint64) bool {
	s := b.replog.Status()
	return s.Self && s.Term == term
}

// take moves waiters from the queue to a new slot of the ring, and notes the time. It refuses internal proposals whose term is over.
func (p *proposals) take(maxBytes int64, now time.Time, leads func(term uint64) bool) (uint64, []*waiter) {
	p.mu.Lock()
	var batch, deposed []*waiter
	var size int64
	for p.head < len(p.queue) {
		w := p.queue[p.head]
		if w.state.Load() == abandoned {
			p.bytes -= w.size
			p.popLocked()
			continue
		}
		if w.term != 0 && !leads(w.term) {
			p.bytes -= w.size
			deposed = append(deposed, w)
			p.popLocked()
			continue
		}
		if len(batch) > 0 && size+w.size > maxBytes {
			break
		}
		size += w.size
		w.taken = now
		if batch == nil {
			batch = make([]*waiter, 0, min(len(p.queue)-p.head, 1024))
		}
		batch = append(batch, w)
		p.popLocked()
	}
	var forgotten []*waiter // lost long ago
	var seq uint64
	if len(batch) > 0 {
		seq = p.nextLocked()
		s := &p.ring[seq%ringSlots]
		forgotten = p.clearLocked(s)
		*s = slot{seq: seq, waiters: batch}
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

// next returns the id for a proposal that does not go through the queue.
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
			p.bytes -= w.size
		}
	}
	*s = slot{}
	return waiters
}

func (p *proposals) popLocked() {
	p.queue[p.head] = nil
	p.head++
	if p.head == len(p.queue) {
		p.queue, p.head = p.queue[:0], 0
	} else if p.head > 1024 && p.head*2 > len(p.queue) {
		n := copy(p.queue, p.queue[p.head:])
		clear(p.queue[n:])
		p.queue, p.head = p.queue[:n], 0
	}
}

func (p *proposals) encode(seq uint64, waiters []*waiter) ([]byte, error) {
	calls := p.calls[:0]
	for _, w := range waiters {
		calls = append(calls, w.call)
	}
	// Member and Boot never change; Seq does, under the lock.
	data, err := state.EncodeBatch(state.Proposal{Member: p.name.Member, Boot: p.name.Boot, Seq: seq}, calls)
	clear(calls)
	p.calls = calls[:0]
	return data, err
}

// release removes a batch from the ring and returns its waiters, with nil for each that has its answer already. It returns nil if the
// batch is not in the ring any more.
func (p *proposals) release(seq uint64) []*waiter {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := &p.ring[seq%ringSlots]
	if s.seq != seq {
		return nil
	}
	return p.clearLocked(s)
}

// finish answers the requests of a batch, each with its own result from results, or, if that is nil, all with the result all.
func (p *proposals) finish(seq, index uint64, results []state.Result, all state.Result) {
	for i, w := range p.release(seq) {
		if w == nil {
			continue
		}
		r := all
		if i < len(results) {
			r = results[i]
		}
		p.answer(w, index, r)
	}
}

// applied answers the requests in batches that this member has proposed since its start.
func (p *proposals) applied(batches []state.AppliedBatch) {
	for i := range batches {
		b := &batches[i]
		if b.Proposal.Member == p.name.Member && b.Proposal.Boot == p.name.Boot {
			p.finish(b.Proposal.Seq, b.Index, b.Results, state.Result{Err: ErrTimeoutLeaderFail})
		}
	}
}

// Lost implements replica.Source. A batch that was dropped goes back to the head of the queue. If it is unknown whether a batch will be
// applied, its waiters go on waiting for the answer.
func (b *base) Lost(data []byte, err error) {
	batch, derr := state.DecodeBatch(data)
	if derr != nil {
		b.log.Error("the log reported the loss of data that is not a batch", "error", derr)
		return
	}
	if b.proposals.lost(batch.Proposal.Seq, isDropped(err) || faultinject.Repropose.Planted()) {
		b.replog.Wake()
	}
}

// lost reports whether there are requests to propose again.
func (p *proposals) lost(seq uint64, dropped bool) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := &p.ring[seq%ringSlots]
	if s.seq != seq {
		return false
	}
	if !dropped {
		s.lost = true
		return false
	}
	again := make([]*waiter, 0, len(s.waiters)+len(p.queue)-p.head)
	for _, w := range s.waiters {
		if w != nil {
			again = append(again, w)
		}
	}
	p.queue, p.head = append(again, p.queue[p.head:]...), 0
	*s = slot{}
	return len(p.queue) > 0
}

// expired is a waiter that has waited for too long. queued is set if the log has never received it, lost if the log does not know
// whether its batch will be applied.
type expired struct {
	*waiter
	queued, lost bool
}

// unproposed marks the error of a request that certainly is not in any log.
type unproposed struct{ error }

// Unwrap returns the fault.
func (u unproposed) Unwrap() error { return u.error }

// expire removes and returns the requests that have waited for too long; the caller answers them.
func (p *proposals) expire(now time.Time) (late []expired) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for p.head < len(p.queue) && !now.Before(p.queue[p.head].deadline) {
		w := p.queue[p.head]
		p.bytes -= w.size
		late = append(late, expired{waiter: w, queued: true})
		p.popLocked()
	}
	if p.oldest+ringSlots <= p.name.Seq {
		p.oldest = p.name.Seq - ringSlots + 1
	}
	for seq := p.oldest; seq <= p.name.Seq; seq++ {
		s := &p.ring[seq%ringSlots]
		left := 0
		if s.seq == seq {
			for i, w := range s.waiters {
				switch {
				case w == nil:
				case now.Before(w.deadline):
					left++
				default:
					p.bytes -= w.size
					s.waiters[i] = nil
					late = append(late, expired{waiter: w, lost: s.lost})
				}
			}
			if left == 0 {
				*s = slot{}
			}
		}
		if left > 0 {
			break // later batches contain later requests
		}
		p.oldest = seq + 1
	}
	return late
}

// stop answers every request with err, also those that come later.
func (p *proposals) stop(err error) {
	p.mu.Lock()
	p.err = err
	all := append([]*waiter(nil), p.queue[p.head:]...)
	p.queue, p.head = nil, 0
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
