package watch

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// TestLaggingWatchesShareEvents: the work for an event does not grow with the number of watches that have missed it.
func TestLaggingWatchesShareEvents(t *testing.T) {
	t.Parallel()
	const watches, puts = 50, 20
	m := start(t, func(o *Options) { o.StreamBytes = 500 })
	s := m.stream()
	for range watches {
		s.mustWatch(t, Request{Span: span("k", "l")})
	}
	for range puts {
		m.put("k", "v")
		m.put("other", "v")
	}
	encoded := 0
	for got := 0; got < watches*puts; {
		for _, e := range s.recv(t).Events {
			got++
			_, err := e.Encoded(false, func(*Event, *mvcc.KV) []byte { encoded++; return []byte{1} })
			must(t, err)
		}
	}
	s.nothing(t)
	if m.hub.slow.Load() == 0 || encoded > 2*puts { // once for those that were in time, and once for the others
		t.Errorf("%d watches lagged, and %d events were encoded %d times", m.hub.slow.Load(), puts, encoded)
	}
}

// fill writes one key for each of n revisions, and returns the first of them.
func (m *space) fill(n, valueBytes int) (first int64) {
	first = m.rows.Revision() + 1
	for i := range n {
		m.put(fmt.Sprint("k", i%7), strings.Repeat("v", valueBytes))
	}
	return first
}

// wantRevisions fails unless s delivers one event for each revision from first to last, in small messages.
func wantRevisions(t *testing.T, s *Stream, first, last int64) {
	t.Helper()
	for next := first; next <= last; {
		msg, err := s.Recv(t.Context())
		must(t, err)
		if n := pendingBytes(msg.Events); n > largeStep && len(msg.Events) > 1 {
			t.Fatalf("a message has %d bytes in %d events, want at most %d bytes or one event", n, len(msg.Events), largeStep)
		}
		for _, e := range msg.Events {
			if e.KV.ModRevision != next {
				t.Fatalf("got revision %d, want %d", e.KV.ModRevision, next)
			}
			next++
		}
	}
}

// resume opens a stream with one watch of the keys that fill writes.
func (m *space) resume(r Request, work *turns.Work, memory Memory) *Stream {
	m.t.Helper()
	s := m.hub.NewStream(policy.NewAnonymous())
	m.t.Cleanup(s.Close)
	s.Limit(work, memory)
	r.Span = span("k", "l")
	_, err := s.Watch(r)
	must(m.t, err)
	return s
}

func TestResumedWatchesShareReadsFromAnyRevision(t *testing.T) {
	t.Parallel()
	const revisions, watches = 300, 40
	for _, prev := range []bool{false, true} {
		m, r := start(t, nil), rand.New(rand.NewPCG(1, 2))
		first := m.fill(revisions, 1000)
		for range watches {
			from := first + r.Int64N(revisions)
			wantRevisions(t, m.resume(Request{StartRevision: from, PrevKV: prev}, nil, nil), from, m.rows.Revision())
		}
		if m.reads > watches {
			t.Errorf("previous versions %t: %d watches read the space %d times, want less than once each", prev, watches, m.reads)
		}
	}
}

func TestSharedEventsAreBoundedAndExpire(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	first := m.fill(2*sharedBytes/200_000, 100_000)
	wantRevisions(t, m.resume(Request{StartRevision: first, PrevKV: true}, nil, nil), first, m.rows.Revision())
	cache, bytes := m.hub.segments.Load(), int64(0)
	for _, seg := range cache.order {
		for _, e := range seg.events {
			bytes += e.size() + e.prevSize()
		}
	}
	if bytes < sharedBytes/2 || bytes > sharedBytes {
		t.Errorf("the cache holds %d bytes with the previous versions, want nearly %d", bytes, sharedBytes)
	}
	m.pass(time.Second)
	if m.pass(time.Second); len(cache.order) != 0 || len(cache.byTopic) != 0 {
		t.Errorf("%d segments remain although no watch reads them, want none", len(cache.order))
	}
}

func TestSharedEventsDoNotOutliveACompaction(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	first := m.fill(10, 1)
	wantRevisions(t, m.resume(Request{StartRevision: first}, nil, nil), first, first+9)
	m.compact(first + 5)
	if msg, err := m.resume(Request{StartRevision: first}, nil, nil).Recv(t.Context()); err != nil || msg.CompactRevision != first+5 {
		t.Errorf("got %+v (%v), want a cancellation with the compact revision %d", msg, err, first+5)
	}
}

func TestPreviousVersionsOfARevisionAreReadTogether(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	m.txnPuts("k1", "k2", "k3")
	s := m.resume(Request{PrevKV: true}, nil, nil)
	m.del("k", "l")
	msg, err := s.Recv(t.Context())
	must(t, err)
	for _, e := range msg.Events {
		if prev, err := e.Prev(); err != nil || prev == nil || m.opened != 1 {
			t.Errorf("%s replaced %v (%v) after %d iterators, want its value after one", e.KV.Key, prev, err, m.opened)
		}
	}
}

func TestOnlyLargeCatchUpsWaitAndLiveEventsPassThem(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m, caller := start(t, nil), turns.Caller{Queue: turns.NewQueue(1, nil)}
		first := m.fill(200, 1000)
		last := m.rows.Revision()
		other := turns.Begin(caller)
		other.Stepwise() // as a step of the same connection, it blocks the stream for any time
		must(t, other.Take(t.Context()))
		wantRevisions(t, m.resume(Request{StartRevision: last - 9}, turns.Begin(caller), nil), last-9, last)

		s, live, next := m.resume(Request{StartRevision: first}, turns.Begin(caller), nil), 0, first
		_, err := s.Watch(Request{Span: span("live", ""), ID: 7})
		must(t, err)
		go func() {
			for msg, err := s.Recv(t.Context()); err == nil; msg, err = s.Recv(t.Context()) {
				m.set(func() {
					if msg.ID == 7 {
						live++
					} else {
						next += int64(len(msg.Events))
					}
				})
			}
		}()
		for i := range 3 {
			m.put("live", "v")
			if synctest.Wait(); live != i+1 || next > last || caller.Queue.Stats().Waiting != 1 {
				t.Fatalf("%d live events, and the other watch is at %d; want %d, and that watch waiting", live, next, i+1)
			}
		}
		other.End()
		if synctest.Wait(); next != last+1 || caller.Queue.Stats().Running != 0 {
			t.Errorf("the watch is at %d with %+v, want %d and no turn", next, caller.Queue.Stats(), last+1)
		}
	})
}

func TestWatchCatchesUpBesideAListOfItsConnection(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m, caller := start(t, nil), turns.Caller{Queue: turns.NewQueue(1, nil)}
		first := m.fill(500, 1000)
		list := turns.Begin(caller)
		must(t, list.Take(t.Context()))
		defer list.End()

		s := m.resume(Request{StartRevision: first}, turns.Begin(caller), nil)

		wantRevisions(t, s, first, m.rows.Revision())
	})
}

// scarceMemory grants a reservation only when the test says so.
type scarceMemory struct {
	granted bool
	asked   chan func()
}

func (m *scarceMemory) Release() {}

func (m *scarceMemory) Reserve(_ int64, ready func()) bool {
	granted := m.granted
	if m.granted = !granted; !granted {
		m.asked <- ready
	}
	return granted
}

func TestLargeRevisionsWaitForMemoryWithoutATurnOrLiveEvents(t *testing.T) {
	t.Parallel()
	m, memory, queue := start(t, nil), &scarceMemory{asked: make(chan func(), 1)}, turns.NewQueue(1, nil)
	first := m.fill(3, 10)
	m.fill(2, largeStep)
	m.fill(3, 10)
	s := m.resume(Request{StartRevision: first}, turns.Begin(turns.Caller{Queue: queue}), memory)
	_, err := s.Watch(Request{Span: span("live", ""), ID: 7})
	must(t, err)
	receive := func(id int64, events int) func() error {
		return later(t, func() error {
			msg, err := s.Recv(t.Context())
			if err == nil && (msg.ID != id || len(msg.Events) != events) {
				err = fmt.Errorf("got %d events for watch %d, want %d for watch %d", len(msg.Events), msg.ID, events, id)
			}
			return err
		})
	}
	must(t, receive(0, 3)())
	for range 2 {
		live := receive(7, 1)
		ready := <-memory.asked
		m.put("live", "v")
		if must(t, live()); queue.Stats().Running != 0 {
			t.Error("a watch that waits for memory has a turn, want none")
		}
		ready()
		must(t, receive(0, 1)())
	}
	must(t, receive(0, 3)())
}

// resumeTwo returns a stream whose watch 0 has missed a large revision and waits for memory, and whose
// watch 7 has missed a revision of the given size. Calling grant provides the memory.
func resumeTwo(t *testing.T, valueBytes int) (_ *Stream, ids <-chan int64, grant func()) {
	m, memory := start(t, nil), &scarceMemory{asked: make(chan func(), 1)}
	first := m.fill(1, largeStep)
	m.put("other", strings.Repeat("v", valueBytes))
	s := m.resume(Request{StartRevision: first}, nil, memory)
	_, err := s.Watch(Request{Span: span("other", ""), ID: 7, StartRevision: first})
	must(t, err)
	received := make(chan int64, 2)
	go func() {
		for msg, err := s.Recv(t.Context()); err == nil; msg, err = s.Recv(t.Context()) {
			received <- msg.ID
		}
	}()
	return s, received, <-memory.asked
}

func TestMemoryGoesToTheWatchThatAskedForIt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, ids, grant := resumeTwo(t, 2*largeStep)
		grant()
		if synctest.Wait(); <-ids != 0 {
			t.Error("watch 7 used the reservation, want watch 0")
		}
	})
}

func TestCanceledWatchStopsWaitingForMemory(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, ids, _ := resumeTwo(t, 10)
		s.Cancel(0)
		if synctest.Wait(); len(ids) != 1 {
			t.Errorf("got %d messages, want the small event of the other watch", len(ids))
		}
	})
}

func TestSmallCatchUpAfterACanceledOneDoesNotWait(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m, caller := start(t, nil), turns.Caller{Queue: turns.NewQueue(1, nil)}
		first, other := m.fill(1, turns.Small), turns.Begin(caller)
		last := m.fill(1, 10)
		other.Stepwise() // so that the stream's step cannot run beside it
		must(t, other.Take(t.Context()))
		defer other.End()
		s := m.resume(Request{StartRevision: first}, turns.Begin(caller), nil)
		received := make(chan *Message, 1)
		go func() {
			msg, _ := s.Recv(t.Context())
			received <- msg
		}()
		synctest.Wait()
		s.Cancel(0)
		synctest.Wait()
		_, err := s.Watch(Request{Span: span("k", "l"), StartRevision: last})
		must(t, err)
		if synctest.Wait(); len(received) != 1 {
			t.Errorf("the watch waits with %+v, want its one small event", caller.Queue.Stats())
		}
	})
}

// TestLargeDeletionIsQueuedAndShared checks that a stream with queued events does not read its own
// copy of a deletion that is larger than its queue, unless its queue is already over the limit.
func TestLargeDeletionIsQueuedAndShared(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	keys := make([]string, hugeEvents+1)
	for i := range keys {
		keys[i] = fmt.Sprintf("k%06d", i)
	}
	m.txnPuts(keys...)
	idle, busy := m.stream(), m.stream()
	idle.mustWatch(t, Request{Span: span("k", "l")})
	busy.mustWatch(t, Request{Span: span("a", "l")})
	busy.mustWatch(t, Request{Span: span("k", "m")})
	m.put("a", "v")
	m.del("k", "l")
	want := idle.recv(t).Events
	if len(want) != len(keys) || string(want[len(want)-1].KV.Key) != keys[len(keys)-1] {
		t.Fatalf("got %d events, want one for each of %d keys", len(want), len(keys))
	}
	shared, copied := 0, 0
	for range 3 {
		switch got := busy.recv(t).Events; {
		case slices.Equal(got, want):
			shared++
		case slices.EqualFunc(got, want, func(a, b *Event) bool { return reflect.DeepEqual(a.Event, b.Event) }):
			copied++
		}
	}
	if shared != 1 || copied != 1 {
		t.Errorf("%d watches share the events and %d read them again, want 1 and 1", shared, copied)
	}
}
