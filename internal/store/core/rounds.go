package core

import (
	"context"
	"errors"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/store/replica"
)

// readRounds batches concurrent linearizable reads into shared calls of Log.ReadIndex. One caller
// makes the call on behalf of its whole round. Callers that arrive in the meantime join the next
// round, and one of them runs it. A single reader costs one lock and no allocation.
//
// Because the other callers depend on it, the caller that runs a round waits for the result even if
// its own context is canceled, but no longer than the request timeout. For the exception, see
// shortDeadline.
type readRounds struct {
	*consensus
	// confirmOnly makes the rounds call Log.Confirm instead, so that they do not wait for the applier.
	confirmOnly bool

	mu      sync.Mutex
	running bool
	next    *readRound // the round that new callers join
	closed  bool

	// Rounds that start within the same second share a context, so that a round needs no timer of
	// its own. Tick cancels the contexts that have expired.
	fresh    sharedContext
	older    []sharedContext
	rotateAt time.Time
}

type sharedContext struct {
	ctx    context.Context
	cancel context.CancelFunc
	until  time.Time
}

type readRound struct {
	lead    chan struct{} // capacity 1; the caller that receives from it runs the round
	done    chan struct{}
	err     error
	members int
}

// contextLocked returns the context for a round that begins now.
func (r *readRounds) contextLocked(now time.Time, timeout time.Duration) context.Context {
	if r.fresh.ctx == nil || !now.Before(r.rotateAt) {
		if r.fresh.ctx != nil {
			r.older = append(r.older, r.fresh)
		}
		ctx, cancel := context.WithCancel(context.Background())
		r.fresh = sharedContext{ctx: ctx, cancel: cancel, until: now.Add(timeout + time.Second)}
		r.rotateAt = now.Add(time.Second)
		if r.closed {
			cancel()
		}
	}
	return r.fresh.ctx
}

// expire cancels the rounds that have timed out.
func (r *readRounds) expire(now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for len(r.older) > 0 && !now.Before(r.older[0].until) {
		r.older[0].cancel()
		r.older = r.older[1:]
	}
	if r.fresh.ctx != nil && !now.Before(r.fresh.until) {
		r.fresh.cancel()
		r.fresh = sharedContext{}
	}
}

func (r *readRounds) stop() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closed = true
	for _, s := range r.older {
		s.cancel()
	}
	if r.fresh.ctx != nil {
		r.fresh.cancel()
	}
}

// linearize returns once this member has applied every write that any member acknowledged before
// the call.
func (r *readRounds) linearize(ctx context.Context) error {
	if err := r.checkState(); err != nil {
		return err
	}
	turns.From(ctx).Pause()
	r.mu.Lock()
	if !r.running {
		r.running = true
		return r.leadAndUnlock(ctx, nil)
	}
	round := r.next
	if round == nil {
		round = &readRound{lead: make(chan struct{}, 1), done: make(chan struct{})}
		r.next = round
	}
	round.members++
	r.mu.Unlock()

	select {
	case <-round.done:
		return round.err
	case <-ctx.Done():
		r.leaveRound(round)
		return ctx.Err()
	case <-round.lead:
		r.mu.Lock()
		r.next = nil
		return r.leadAndUnlock(ctx, round)
	}
}

// shortDeadline is the time limit below which a caller is assumed to have a fallback for a missing
// quorum. Such a caller pays for a goroutine, so that it can return on time.
const shortDeadline = 3 * time.Second

// leadAndUnlock runs a round for the caller, and for the other callers in round if it is not nil.
func (r *readRounds) leadAndUnlock(ctx context.Context, round *readRound) error {
	shared := r.contextLocked(r.clock(), r.timeout)
	r.mu.Unlock()
	if deadline, ok := ctx.Deadline(); !ok || time.Until(deadline) > shortDeadline {
		return r.runRound(shared, round)
	}
	result := make(chan error, 1)
	go func() { result <- r.runRound(shared, round) }()
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// runRound calls Log.ReadIndex, starts the next round, and completes round if it is not nil.
func (r *readRounds) runRound(shared context.Context, round *readRound) error {
	start := r.clock()
	ticks := r.ticks.Load()
	var err error
	if r.confirmOnly {
		err = r.replog.Confirm(shared)
	} else {
		_, err = r.replog.ReadIndex(shared)
	}
	r.countRound(err, ticks)
	r.mu.Lock()
	if r.next != nil && r.next.members > 0 {
		r.next.lead <- struct{}{}
	} else {
		r.next, r.running = nil, false
	}
	r.mu.Unlock()
	if err = r.readError(err, start); round != nil {
		round.err = err
		close(round.done)
	}
	return err
}

// slowRound is the number of ticks after which a round counts as slow. It equals half a second,
// which is when etcd retries. Ticks are counted because reading the clock for every round would be
// expensive.
const slowRound = 5

func (r *readRounds) countRound(err error, ticks int64) {
	if err != nil {
		r.stats.failedReads.Add(1)
	}
	if err != nil || r.ticks.Load()-ticks >= slowRound {
		r.stats.slowReads.Add(1)
	}
}

// leaveRound removes a caller that has stopped waiting from its round. If that caller was chosen to
// run the round, another caller is chosen.
func (r *readRounds) leaveRound(round *readRound) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.next != round {
		return // the round is already running
	}
	round.members--
	if round.members > 0 {
		return // another caller will receive from lead
	}
	r.next = nil
	select {
	case <-round.lead:
		r.running = false
	default:
	}
}

// readError converts a Raft log error to etcd's error.
func (r *readRounds) readError(err error, start time.Time) error {
	switch {
	case err == nil:
		return nil
	case r.stopped.Load(), errors.Is(err, replica.ErrStopped):
		return ErrStopped
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return r.timeoutError(start, false)
	case errors.Is(err, replica.ErrDropped):
		return ErrLeaderChanged
	}
	return err
}
