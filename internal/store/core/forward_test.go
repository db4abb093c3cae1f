package core

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// delayCalls counts the calls of method, and serves none of them until the returned function is
// called.
func (m *member) delayCalls(method string, calls *atomic.Int64) (serve func()) {
	handler, gate := m.loop.handlers[method], make(chan struct{})
	m.loop.handlers[method] = func(ctx context.Context, from policy.Principal, payload []byte) ([]byte, error) {
		calls.Add(1)
		<-gate
		return handler(ctx, from, payload)
	}
	return func() { close(gate) }
}

func (f *forwarder) queued() (requests int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, b := range f.queue {
		requests += b.count
	}
	return requests
}

func TestForwardedRequestsShareCalls(t *testing.T) {
	t.Parallel()
	const leases, requests = 10, 1000
	leader, m := pair(t)
	for id := range int64(leases) {
		leader.grant(id+1, id+60)
		leader.session(sid(int(id)), "10s")
	}
	for f, request := range map[*forwarder]func(id int64) (bool, error){
		&m.Leases.renewals: func(id int64) (bool, error) {
			ttl, err := m.Leases.LeaseRenew(m.ctx, m.anon, id)
			return id > 0 && ttl == id+59 || id == 0 && ttl == 0, err
		},
		&m.Leases.reads: func(id int64) (bool, error) {
			info, err := m.Leases.LeaseInfo(m.ctx, m.anon, id, false)
			return id > 0 && info.Granted == id+59 || id == 0 && info.TTL == -1, err
		},
		&m.Sessions.renewals: func(id int64) (bool, error) {
			s, err := m.Sessions.RenewSession(m.ctx, m.anon, sid(int(id)))
			return s.ID == sid(int(id)), err
		},
	} {
		var calls atomic.Int64
		serve, results := leader.delayCalls(f.batchMethod, &calls), make(chan error, requests)
		for i := range int64(requests) {
			go func() {
				right, err := request(i % leases)
				if err == nil && !right {
					err = errors.New("the answer belongs to another request")
				}
				results <- err
			}()
			if i < maxBatchesInFlight {
				testkit.Until(t, "the request is sent at once", func() bool { return calls.Load() == i+1 })
			}
		}
		testkit.Until(t, "the other requests are queued", func() bool { return f.queued() == requests-maxBatchesInFlight })
		serve()
		for range requests {
			must(t, <-results)
		}
		if n := calls.Load(); n > maxBatchesInFlight+2 {
			t.Errorf("%s: %d calls, want the queued requests to share one or two", f.batchMethod, n)
		}
	}
}

func TestForwardingQueueIsLimitedByBytes(t *testing.T) {
	t.Parallel()
	leader, m := pair(t)
	var calls atomic.Int64
	defer leader.delayCalls(methodSessionRenewals, &calls)()
	ctx, cancel := context.WithCancel(m.ctx)
	cancel() // a request stays in its batch after its caller has left
	request := []byte(strings.Repeat("x", batchBytes))
	for range maxBatchesInFlight + forwardQueueBytes/batchBytes + 1 {
		if _, err := m.Sessions.renewals.callInBatch(ctx, m.ctx, leader.member, request); errors.Is(err, fault.ErrTooManyRequests) {
			return
		}
	}
	t.Error("no request was refused, want a refusal when the queue is full")
}

func TestRenewalThroughEarlierRelease(t *testing.T) {
	t.Parallel()
	leader, m := pairAt(t, state.BatchedCallLevel-1)
	leader.grant(1, 60)
	delete(leader.loop.handlers, methodLeaseRenewals)
	var calls atomic.Int64
	handler := leader.loop.handlers[methodLease]
	leader.loop.handlers[methodLease] = func(ctx context.Context, from policy.Principal, payload []byte) ([]byte, error) {
		if calls.Add(1) == 1 {
			return nil, fault.ErrTooManyRequests
		}
		return handler(ctx, from, payload)
	}
	renewed := later(t, m.leaseRenewal(m.anon, 1))
	testkit.Until(t, "the refused call is repeated", func() bool { m.pass(time.Microsecond); return calls.Load() == 2 })
	must(t, renewed())
}

// FuzzBatchCalls checks that the leader serves batches only for members, and gives one answer for
// each request.
func FuzzBatchCalls(f *testing.F) {
	m := start(f, nil)
	m.grant(1, 60)
	m.session(sid(1), "10s")
	f.Add(wire.AppendBytes(wire.AppendBytes(nil, encodeLeaseCall(leaseCallRenew, 1, m.anon)), encodeLeaseCall(leaseCallInfo, 1, m.anon)))
	f.Add(wire.AppendBytes(wire.AppendBytes(nil, encodeRenewal(sid(1), m.anon)), encodeRenewal(sid(1), m.presenting("secret"))))
	f.Add([]byte{0, 0, 5, 1})
	f.Fuzz(func(t *testing.T, payload []byte) {
		fuzztest.Limit(t, len(payload))
		requests, malformed := splitBatch(payload)
		for _, method := range []string{methodLeaseRenewals, methodLeaseReads, methodSessionRenewals} {
			_, err := m.loop.handlers[method](t.Context(), m.anon, payload)
			want(t, err, state.ErrPermissionDenied)
			answer, err := m.loop.handlers[method](t.Context(), policy.NewMember("b", policy.Certificate{}), payload)
			if malformed != nil || len(payload) > 2*batchBytes {
				want(t, err, errMalformedCall)
			} else if answers, splitErr := splitBatch(answer); err != nil || splitErr != nil || len(answers) != len(requests) {
				t.Errorf("%s: got %d answers, %v and %v, want %d answers", method, len(answers), err, splitErr, len(requests))
			}
		}
	})
}

func TestRenewalThroughLeaderWithoutBatches(t *testing.T) {
	t.Parallel()
	leader, m := pair(t)
	leader.grant(1, 60)
	leader.loop.handlers[methodLeaseRenewals] = unsupportedCall
	must(t, m.leaseRenewal(m.anon, 1)())
}
