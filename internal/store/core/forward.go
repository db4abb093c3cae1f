package core

import (
	"context"
	"errors"
	"sync"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
)

// The limits of a forwarder.
const (
	maxBatchesInFlight = 32
	batchBytes         = 64 << 10 // of requests; a larger request is sent in its own call
	batchAnswerBytes   = 1 << 20
	forwardQueueBytes  = 16 << 20 // of batches that have not been sent
)

// errLeaderBusy means that the leader has refused a call without serving it. Earlier releases refuse
// a member's 257th concurrent call.
var errLeaderBusy = errors.New("the leader is serving too many calls")

// forwarder sends one kind of request from a follower to the leader. Requests that arrive while
// maxBatchesInFlight calls are unanswered share the next call, so their rate does not depend on the
// round trip. The leader answers in a batch only the requests that succeed at once. Each of the
// others is repeated in its own call, where it can wait without delaying the rest.
type forwarder struct {
	*base
	batchMethod string

	mu      sync.Mutex // leaf lock
	queue   []*requestBatch
	bytes   int // total size of queue
	senders int
}

type requestBatch struct {
	leader  uint64
	tenure  context.Context
	payload []byte
	count   int

	done    chan struct{} // closed once answers or err is set
	answers [][]byte      // empty for a request that must be repeated
	err     error
}

// onLeader is like consensus.onLeader. It also runs local on a leader that has not applied the
// entries of earlier terms yet. If batch is set, the request is first tried in a batch.
func (f *forwarder) onLeader(ctx context.Context, method string, payload []byte, batch bool, local func() ([]byte, error)) ([]byte, error) {
	return f.untilAnswered(ctx, func(tenure context.Context, s *replica.Status) ([]byte, error) {
		switch s.Leader {
		case 0:
			return nil, ErrNoLeader
		case f.member:
			return local()
		}
		var answer []byte
		var err error
		if batch && len(payload) <= batchBytes && f.featureLevel() >= state.BatchedCallLevel {
			// A member that is repairing its state may assume a level that the leader does not support.
			answer, err = f.callInBatch(ctx, tenure, s.Leader, payload)
			if len(answer) > 0 || err != nil && fault.From(err).Kind != fault.Unsupported {
				return answer, err
			}
		}
		return f.call(ctx, tenure, s.Leader, method, payload)
	})
}

func (f *forwarder) call(ctx, tenure context.Context, leader uint64, method string, payload []byte) ([]byte, error) {
	answer, err := f.callLeader(ctx, tenure, leader, method, payload)
	if errors.Is(err, fault.ErrTooManyRequests) {
		err = errLeaderBusy
	}
	return answer, err
}

// callInBatch adds a request to the last queued batch, and waits for the answer.
func (f *forwarder) callInBatch(ctx, tenure context.Context, leader uint64, request []byte) ([]byte, error) {
	f.mu.Lock()
	if f.bytes+len(request) > forwardQueueBytes {
		f.mu.Unlock()
		f.stats.tooMany.Add(1)
		return nil, fault.ErrTooManyRequests
	}
	var b *requestBatch
	if n := len(f.queue); n > 0 {
		b = f.queue[n-1]
	}
	if b == nil || b.leader != leader || b.tenure != tenure || len(b.payload)+len(request) > batchBytes {
		b = &requestBatch{leader: leader, tenure: tenure, done: make(chan struct{})}
		f.queue = append(f.queue, b)
	}
	position, before := b.count, len(b.payload)
	b.payload, b.count = wire.AppendBytes(b.payload, request), b.count+1
	f.bytes += len(b.payload) - before
	if f.senders < maxBatchesInFlight {
		f.senders++
		go f.send() // no caller sends, because the others depend on the call after it has left
	}
	f.mu.Unlock()
	select {
	case <-b.done:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if b.err != nil {
		return nil, b.err
	}
	return b.answers[position], nil
}

// send sends batches until the queue is empty.
func (f *forwarder) send() {
	for b := f.take(); b != nil; b = f.take() {
		var answer []byte
		if answer, b.err = f.call(context.Background(), b.tenure, b.leader, f.batchMethod, b.payload); b.err == nil {
			if b.answers, b.err = splitBatch(answer); len(b.answers) != b.count {
				b.err = errMalformedCall
			}
		}
		close(b.done)
	}
}

// take returns the next batch. If it returns nil, the sender must exit.
func (f *forwarder) take() *requestBatch {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.queue) == 0 {
		f.senders--
		return nil
	}
	b := f.queue[0]
	f.queue[0], f.queue = nil, f.queue[1:]
	f.bytes -= len(b.payload)
	return b
}

// splitBatch splits the requests or the answers of a batch.
func splitBatch(payload []byte) (items [][]byte, err error) {
	for r := (wire.Reader{B: payload}); len(r.B) > 0; {
		if items = append(items, r.Bytes()); r.Bad {
			return nil, errMalformedCall
		}
	}
	return items, nil
}

// serveBatch returns the handler of a batch method. The handler calls prepare once, which returns
// the term in which this member is the leader, and then calls answer for each request.
func (b *base) serveBatch(prepare func(context.Context) (uint64, error), answer func(ctx context.Context, term uint64, request []byte) ([]byte, error)) replica.Handler {
	return func(ctx context.Context, from policy.Principal, payload []byte) ([]byte, error) {
		if err := fromPeer(from); err != nil {
			return nil, err
		}
		if len(payload) > 2*batchBytes { // allows for the length prefixes
			return nil, errMalformedCall
		}
		requests, err := splitBatch(payload)
		if err != nil {
			return nil, err
		}
		term, err := prepare(ctx)
		if err != nil {
			return nil, err
		}
		var out []byte
		for _, request := range requests {
			a, err := answer(ctx, term, request)
			if err != nil && fault.From(err).Kind == fault.Unavailable && !retriable(err) {
				return nil, err // each of the remaining requests would time out as well
			}
			if err != nil || len(out)+len(a) > batchAnswerBytes {
				a = nil
			}
			out = wire.AppendBytes(out, a)
		}
		return out, nil
	}
}
