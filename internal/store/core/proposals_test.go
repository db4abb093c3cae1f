package core

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// testQueue drives proposals without a log. Requests time out after seven seconds.
type testQueue struct {
	proposals
	t     *testing.T
	now   time.Time
	value []byte
}

func newTestQueue(t *testing.T) *testQueue {
	q := &testQueue{t: t, now: time.Unix(1000, 0), value: make([]byte, 10<<20)}
	q.setup(state.Proposal{Member: 1, Boot: 1}, 64<<20)
	return q
}

func (q *testQueue) try(conn any, key string, size int) error {
	put := &state.Put{Space: mvcc.SpaceEtcd, Key: []byte(key), Value: q.value[:size]}
	_, err := q.submit(conn, state.Call{Request: put}, q.now, 7*time.Second, internalProposal{})
	return err
}

// put submits one request for each key. The first letter of a key names its connection.
func (q *testQueue) put(keys string, size int) {
	q.t.Helper()
	for key := range strings.FieldsSeq(keys) {
		must(q.t, q.try(key[0], key, size))
	}
}

func (q *testQueue) batch() (uint64, []*waiter) { return q.take(1<<20, q.now, nil) }

func (q *testQueue) check(what string, waiters []*waiter, keys string) {
	q.t.Helper()
	var got []string
	for _, w := range waiters {
		got = append(got, string(w.call.Request.(*state.Put).Key))
	}
	if strings.Join(got, " ") != keys {
		q.t.Fatalf("%s = %v, want [%s]", what, got, keys)
	}
}

func (q *testQueue) wantBatch(keys string) uint64 {
	q.t.Helper()
	seq, batch := q.batch()
	q.check("batch", batch, keys)
	return seq
}

func (q *testQueue) wantExpired(after time.Duration, keys string) {
	q.t.Helper()
	q.now = q.now.Add(after)
	var waiters []*waiter
	for _, late := range q.expire(q.now) {
		waiters = append(waiters, late.waiter)
	}
	q.check("expired", waiters, keys)
}

func TestLightConnectionsAlternateWithOldestRequests(t *testing.T) {
	q := newTestQueue(t)
	q.put("a1 a2 a3 a4 a5 b1 b2 c1 d1", 10)
	q.wantBatch("c1 a1 d1 a2 b1 a3 b2 a4 a5")
}

func TestInternalProposalIsNotOvertaken(t *testing.T) {
	q := newTestQueue(t)
	q.put("a1", firstWindow)
	q.wantBatch("a1")
	must(t, q.try(internalFlow{}, "expiry", 2*quietLoad))
	q.put("b1", 10)
	q.wantBatch("expiry b1")
}

func TestFullWindowAdmitsOnlyQuietConnections(t *testing.T) {
	q := newTestQueue(t)
	q.put("a1 a2", firstWindow)
	first := q.wantBatch("a1")
	q.put("a3 b1", 10)
	q.wantBatch("b1")
	for conn := range 100 {
		must(t, q.try(conn, "k", quietLoad/2))
		q.batch()
	}
	if got := q.flying[quietLane]; got > firstWindow+quietLoad {
		t.Errorf("quiet connections have %d in flight, want about %d", got, firstWindow)
	}
	q.wantBatch("")
	q.finish(first, 1, nil, state.Result{})
	if _, batch := q.batch(); len(batch) == 0 {
		t.Error("an applied batch did not free the window")
	}
}

func TestDroppedBatchesKeepConnectionOrder(t *testing.T) {
	q := newTestQueue(t)
	q.put("a1 a2", 10)
	first := q.wantBatch("a1 a2")
	q.put("a3", 10)
	second := q.wantBatch("a3")
	q.put("a4", 10)
	q.lost(first, nil, true)
	q.lost(second, nil, true)
	q.lost(q.wantBatch("a1 a2 a3 a4"), nil, false)
	if q.flying != [2]int64{} {
		t.Errorf("lost batches occupy %v of the window, want nothing", q.flying)
	}
}

func TestOvertakenRequestsTimeOutOnTime(t *testing.T) {
	q := newTestQueue(t)
	q.put("a1 a2", largeBytes-100)
	q.wantExpired(5*time.Second, "")
	q.put("b1", 1000)
	q.wantBatch("b1")
	q.wantBatch("a1")
	q.wantExpired(2*time.Second, "a1 a2")
	q.wantExpired(5*time.Second, "b1")
	if q.bytes != 0 || q.flying != [2]int64{} || len(q.queue.flows) != 0 {
		t.Errorf("%d bytes, %v in flight and %d flows remain, want none", q.bytes, q.flying, len(q.queue.flows))
	}
}

func TestRequestBehindLargeRequestSharesItsTimeout(t *testing.T) {
	q := newTestQueue(t)
	q.put("a1", 10*largeBytes)
	q.wantBatch("a1")
	q.put("b1", 10)
	q.put("c1", 2*quietLoad)
	q.wantBatch("b1")
	q.wantExpired(7*time.Second, "")
	q.wantExpired(10*largeTime, "a1 b1 c1")
}

func TestFullQueueAcceptsQuietConnection(t *testing.T) {
	for _, conns := range []int{1, 50, 2000} {
		q := newTestQueue(t)
		var err error
		for i := range 4000 {
			err = q.try(i%conns, "k", 64<<10)
		}
		want(t, err, fault.ErrTooManyRequests)
		q.put("q1", 256)
		if q.bytes > q.limit*5/4 {
			t.Errorf("%d connections queued %d bytes, want at most %d", conns, q.bytes, q.limit*5/4)
		}
	}
}

// saturate models a log that processes one request of 64 KiB per millisecond and then delays it. It
// returns the share of that capacity that 900 writers use, and the median time in flight.
func (q *testQueue) saturate(delay, jitter time.Duration) (used float64, median time.Duration) {
	const period = 30 * time.Second
	random := rand.New(rand.NewPCG(1, 2))
	type flight struct {
		seq uint64
		at  time.Time
	}
	var flights []flight
	var latencies []time.Duration
	free := q.now
	for end := q.now.Add(period); q.now.Before(end); flights = flights[1:] {
		for q.bytes < 900*64<<10 {
			must(q.t, q.try(1, "k", 64<<10))
		}
		for seq, batch := q.batch(); seq != 0; seq, batch = q.batch() {
			free = free.Add(max(q.now.Sub(free), 0) + time.Duration(len(batch))*time.Millisecond)
			flights = append(flights, flight{seq, free.Add(delay + time.Duration(random.Int64N(int64(jitter)+1)))})
		}
		q.now = q.now.Add(max(flights[0].at.Sub(q.now), 0))
		q.measure(nil, []state.AppliedBatch{{Proposal: state.Proposal{Member: 1, Boot: 1, Seq: flights[0].seq}}}, q.now.UnixMilli(), q.now, 0)
		for _, w := range q.release(flights[0].seq) {
			latencies = append(latencies, q.now.Sub(w.taken))
		}
	}
	for _, f := range flights {
		q.release(f.seq)
	}
	slices.Sort(latencies)
	return float64(len(latencies)) / float64(period.Milliseconds()), latencies[len(latencies)/2]
}

func TestWindowFollowsLatencyOfLog(t *testing.T) {
	const ms = time.Millisecond
	q := newTestQueue(t)
	for _, c := range []struct{ delay, jitter time.Duration }{{ms, 0}, {50 * ms, 0}, {10 * ms, 40 * ms}, {10 * ms, 0}, {ms, 0}} {
		used, median := q.saturate(c.delay, c.jitter)
		result := fmt.Sprintf("delay %v, jitter %v: %.3f of the capacity at %v", c.delay, c.jitter, used, median)
		t.Log(result)
		if limit := 4*(c.delay+c.jitter) + 20*ms; used < 0.95 || median > limit {
			t.Errorf("%s, want 0.95 within %v", result, limit)
		}
	}
}

func TestOtherMembersDoNotDisplaceWindow(t *testing.T) {
	q := newTestQueue(t)
	q.window.logTime = 1
	for range 10 {
		q.put("a1", 10)
		batches := []state.AppliedBatch{
			{Index: 2, Proposal: state.Proposal{Member: 2}},
			{Index: 3, Proposal: state.Proposal{Member: 1, Boot: 1, Seq: q.wantBatch("a1")}},
		}
		q.now = q.now.Add(time.Second)
		q.measure([]state.Entry{{Index: 1}, {Index: 2, Data: q.value[:8<<20]}, {Index: 3}}, batches, 1, q.now, 1)
		q.applied(batches)
	}
	if got := q.window.limit(); got != 2<<20 {
		t.Errorf("window = %d, want a quarter of the other member's 8 MiB", got)
	}
}

func TestRequestMayTimeOutBeforeItsBatchIsEncoded(t *testing.T) {
	q := newTestQueue(t)
	call := state.Call{Who: start(t, nil).system, Request: &state.Put{Space: mvcc.SpaceEtcd, Key: []byte("late")}}
	w, err := q.submit(1, call, q.now, time.Second, internalProposal{})
	must(t, err)
	seq := q.wantBatch("late")
	q.wantExpired(time.Second, "late")
	q.recycle(w)
	data, err := q.encode(seq)
	must(t, err)
	if !strings.Contains(string(data), "late") {
		t.Errorf("batch = %q, want it to contain the request", data)
	}
}

func TestSlowFirstRoundDoesNotDisableWindow(t *testing.T) {
	w := window{size: firstWindow}
	w.endRound(5*time.Second, 1, 0)
	w.endRound(time.Millisecond, 2, 0)
	w.endRound(time.Second, 1000, 0)
	if w.size >= firstWindow {
		t.Errorf("window = %d after a slow round, want less than %d", w.size, firstWindow)
	}
	if w.endRound(time.Second, 5000, 0); w.probing == 0 {
		t.Error("no probe has started after 5 s")
	}
}
