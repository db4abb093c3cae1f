package budget

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// connection is a reader that only remembers that it was cut.
type connection struct{ closed atomic.Bool }

func (c *connection) Close() error { c.closed.Store(true); return nil }
func (c *connection) Closed() bool { return c.closed.Load() }

const mb = 1 << 20

// run calls f in a bubble, where time passes when everybody waits.
func run(t *testing.T, f func(t *testing.T, b *Budget)) {
	synctest.Test(t, func(t *testing.T) { f(t, New(Options{Bytes: 100 * mb, MaxBuilding: 2})) })
}

// grow asks for room in a goroutine of its own and returns what came of it, nil while it waits.
func grow(ctx context.Context, a *Answer, bytes int64) *atomic.Value {
	var result atomic.Value
	go func() {
		err := a.Grow(ctx, bytes)
		result.Store(&err)
	}()
	synctest.Wait()
	return &result
}

func granted(r *atomic.Value) bool {
	err, ok := r.Load().(*error)
	return ok && *err == nil
}

// hold returns a complete response of the given size, which must get its memory at once.
func hold(t *testing.T, b *Budget, reader Reader, bytes int64) *Answer {
	t.Helper()
	a := b.Begin(reader)
	if !a.TryGrow(bytes) {
		t.Fatalf("a response of %d MiB was refused at %+v, want it to get memory", bytes/mb, b.Stats())
	}
	a.Complete()
	return a
}

// fits reports whether a response of the given size gets its memory at once, and releases it again.
func fits(b *Budget, reader Reader, bytes int64) bool {
	a := b.Begin(reader)
	defer a.End()
	return a.TryGrow(bytes)
}

// pass lets time pass in a bubble.
func pass(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

func TestResponseThatFitsPassesWaiters(t *testing.T) {
	run(t, func(t *testing.T, b *Budget) {
		first, huge := hold(t, b, nil, 60*mb), hold(t, b, nil, 500*mb)
		older, newer := b.Begin(nil), b.Begin(nil)
		olderWaits, newerWaits := grow(t.Context(), older, 70*mb), grow(t.Context(), newer, 70*mb)
		if granted(olderWaits) || granted(newerWaits) {
			t.Fatal("got more memory than the budget and one response")
		}
		if !fits(b, nil, 40*mb) {
			t.Error("a response that fits has to wait, want it to pass")
		}

		first.Release(31 * mb)
		synctest.Wait()
		if !granted(olderWaits) || granted(newerWaits) {
			t.Fatal("want the older response to be served first")
		}

		huge.End()
		synctest.Wait()
		if !granted(newerWaits) {
			t.Fatal("the place outside the budget is free, want the newer response to take it")
		}

		for _, a := range []*Answer{first, first, older, newer} {
			a.End()
		}
		if s := b.Stats(); s.Used != 0 || s.Waiting != 0 || s.Waited != 2 || s.Cut != 0 {
			t.Fatalf("got %+v, want two waits and nothing else", s)
		}
	})
}

func TestOnlyOneResponseIsOutsideTheBudget(t *testing.T) {
	run(t, func(t *testing.T, b *Budget) {
		huge, next := b.Begin(nil), b.Begin(nil)
		if !huge.TryGrow(500*mb) || !huge.TryGrow(100*mb) {
			t.Fatal("a response that is larger than the budget was refused")
		}
		huge.Complete()

		waits := grow(t.Context(), next, 200*mb)
		huge.Release(490 * mb)
		synctest.Wait()
		if granted(waits) {
			t.Fatal("two responses are outside the budget")
		}

		huge.Release(20 * mb)
		synctest.Wait()
		if !granted(waits) {
			t.Fatal("the rest of the first response fits, want the second to begin")
		}
	})
}

// TestMakersNeverWaitForEachOther: two answers under way that both want more than there is do not stand still.
func TestMakersNeverWaitForEachOther(t *testing.T) {
	run(t, func(t *testing.T, b *Budget) {
		one, two := b.Begin(nil), b.Begin(nil)
		if !two.TryGrow(50*mb) || !one.TryGrow(50*mb) {
			t.Fatal("there is room for both")
		}
		first := grow(t.Context(), one, mb)
		second := grow(t.Context(), two, 51*mb)
		if !granted(first) || granted(second) {
			t.Fatal("want exactly one response to continue outside the budget")
		}
		one.Complete()
		one.End()
		synctest.Wait()
		if !granted(second) {
			t.Fatal("the other one follows")
		}
		two.End()
	})
}

// TestWhoHasYetToBeginStopsNobody: an older answer that waits for its turn does not stand before those whose end it waits for.
func TestWhoHasYetToBeginStopsNobody(t *testing.T) {
	run(t, func(t *testing.T, b *Budget) {
		late, one, two := b.Begin(nil), b.Begin(nil), b.Begin(nil)
		if !one.TryGrow(10*mb) || !two.TryGrow(10*mb) {
			t.Fatal("no room")
		}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		third := grow(ctx, late, mb)
		if granted(third) {
			t.Fatal("a third answer is made beside two")
		}
		again := grow(ctx, late, mb)
		if !granted(grow(ctx, two, mb)) || !granted(grow(ctx, one, mb)) {
			t.Fatal("all wait for each other")
		}
		one.End()
		synctest.Wait()
		if !granted(third) || !granted(again) {
			t.Fatal("its turn has come")
		}
		two.End()
		late.End()
	})
}

// TestReaderOfManyAnswers: a connection that reads fast enough is not cut because it takes a little of each of its answers.
func TestReaderOfManyAnswers(t *testing.T) {
	run(t, func(t *testing.T, b *Budget) {
		steady := &connection{}
		hold(t, b, nil, 500*mb)
		var answers []*Answer
		for range 20 {
			a := b.Begin(steady)
			if !a.TryGrow(5 * mb) {
				t.Fatal("no room")
			}
			a.Complete()
			answers = append(answers, a)
		}
		waits := grow(t.Context(), b.Begin(nil), 60*mb)
		for i := range 100 { // a megabyte a second; four in ten are enough
			answers[i%20].Release(mb)
			<-time.After(time.Second)
		}
		if steady.Closed() || !granted(waits) {
			t.Fatalf("cut: %v, %+v", steady.Closed(), b.Stats())
		}
	})
}

// TestAnswerThatStandsStill: who reads other answers only does not keep one for ever.
func TestAnswerThatStandsStill(t *testing.T) {
	run(t, func(t *testing.T, b *Budget) {
		picky := &connection{}
		still := b.Begin(picky)
		if !still.TryGrow(50 * mb) {
			t.Fatal("no room")
		}
		still.Complete()
		hold(t, b, nil, 500*mb)
		var others []*Answer
		more := func() {
			others = append(others, b.Begin(picky))
			grow(t.Context(), others[len(others)-1], 40*mb)
		}
		more()
		more()
		taken := 0
		for ; !picky.Closed() && taken < 300; taken += 40 {
			more() // somebody waits all the time
			others[0].Complete()
			<-time.After(5 * time.Second)
			others[0].Release(40 * mb)
			others = others[1:]
		}
		if taken < 100 || taken >= 300 {
			t.Errorf("cut: %v, after %d MB of others were taken", picky.Closed(), taken)
		}
		for _, a := range append(others, still) {
			a.End()
			synctest.Wait()
		}
	})
}

func TestWaitEndsWithItsCaller(t *testing.T) {
	run(t, func(t *testing.T, b *Budget) {
		a := b.Begin(nil)
		if !a.TryGrow(100 * mb) {
			t.Fatal("no room")
		}
		a.Complete()
		ctx, cancel := context.WithCancel(t.Context())
		gone := grow(ctx, b.Begin(nil), mb)
		cancel()
		synctest.Wait()
		if err, ok := gone.Load().(*error); !ok || !errors.Is(*err, context.Canceled) || b.Stats().Waiting != 0 {
			t.Fatal("it still waits")
		}
		a.End()
	})
}

// TestLostPiecesComeBack: the memory of an answer whose connection broke is found by the garbage collector.
func TestLostPiecesComeBack(t *testing.T) {
	b := New(Options{Bytes: 100 * mb})
	a := b.Begin(nil)
	if !a.TryGrow(3 * mb) {
		t.Fatal("no room")
	}
	kept, piece := a.NewPiece(mb)
	*kept = append(*kept, "still here"...)
	for range 2 {
		lost, _ := a.NewPiece(mb)
		*lost = append(*lost, 1)
	}
	a.Complete()
	testkit.Until(t, "the lost pieces are released", func() bool {
		runtime.GC()
		return b.Stats().Used <= mb
	})
	if used := b.Stats().Used; used != mb || string(*kept) != "still here" {
		t.Fatalf("%d bytes are held", used)
	}
	piece.Put(kept)
	if used := b.Stats().Used; used != 0 {
		t.Fatalf("%d bytes are held", used)
	}
}

// TestLostAnswerIsNobodysFault: the reader of an answer that was lost on its way has nothing to take, and keeps its connection.
func TestLostAnswerIsNobodysFault(t *testing.T) {
	b := New(Options{Bytes: 2 * mb, PaceWindow: time.Second})
	reader := &connection{}
	a := b.Begin(reader)
	if !a.TryGrow(2 * mb) {
		t.Fatal("no room")
	}
	a.NewPiece(2 * mb)
	a.Complete()
	next := b.Begin(nil)
	if err := next.Grow(t.Context(), 2*mb); err != nil || reader.Closed() {
		t.Errorf("%v, cut: %v", err, reader.Closed())
	}
	next.End()
}

// TestRequestHasOneShare: a handler that asks for two things at once gives back all that both took.
func TestRequestHasOneShare(t *testing.T) {
	b := New(Options{})
	h := b.Handler(nil, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var asking sync.WaitGroup
		start := make(chan struct{})
		for range 4 {
			asking.Go(func() {
				<-start
				OfRequest(r.Context()).TryGrow(1)
			})
		}
		close(start)
		asking.Wait()
	}))
	for range 2000 {
		h.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", http.NoBody))
	}
	if s := b.Stats(); s.Used != 0 {
		t.Errorf("%d bytes are held after all requests have ended", s.Used)
	}
}

func TestWaitForMemoryHoldsNoTurnAndFavorsNewCallersUnderOverload(t *testing.T) {
	for giveUp, want := range map[bool]string{false: "0123", true: "3210"} {
		synctest.Test(t, func(t *testing.T) {
			b, q, order := New(Options{Bytes: mb}), turns.NewQueue(1, nil), ""
			hold(t, b, nil, 2*mb) // takes the place outside the budget
			first := b.Begin(nil)
			first.TryGrow(mb)
			first.Complete()
			for i := range 4 {
				go func() {
					work, a := turns.Begin(turns.Caller{Queue: q}), b.Begin(nil)
					defer work.End()
					defer a.End()
					if err := errors.Join(work.Take(t.Context()), a.Grow(turns.With(t.Context(), work), mb)); err != nil || q.Stats().Running != 1 {
						t.Errorf("got %v and %+v after the wait, want a turn", err, q.Stats())
					}
					order += fmt.Sprint(i)
				}()
				if synctest.Wait(); q.Stats().Running != 0 {
					t.Fatal("a response that waits for memory has a turn, want none")
				}
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
			defer cancel()
			if giveUp && b.Begin(nil).Grow(ctx, mb) == nil {
				t.Error("got memory from a full budget, want a timeout")
			}
			first.End()
			if synctest.Wait(); order != want {
				t.Errorf("served %s, want %s", order, want)
			}
		})
	}
}

func TestBudgetIsAQuarterOfASmallMemoryLimit(t *testing.T) {
	for limit, want := range map[int64]int64{0: DefaultBytes, 512 * mb: 128 * mb, 4096 * mb: DefaultBytes} {
		if got := New(ForLimit(limit)).Stats().Bytes; got != want {
			t.Errorf("a limit of %d gives a budget of %d, want %d", limit, got, want)
		}
	}
}

// namedConnection is a connection of a known client.
type namedConnection struct {
	connection
	client, host string
}

func (c *namedConnection) Caller() turns.Caller {
	return turns.Caller{Client: c.client, Host: c.host, Connection: c}
}

func TestMediumResponsesPassStalledClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, hog := New(Options{Bytes: 24 * mb, MediumBytes: 6 * mb}), &namedConnection{client: "fleet"}
		all := []*Answer{b.Begin(hog), b.Begin(hog)}
		for _, a := range all { // the first exceeds the whole budget, and the second waits
			go func() {
				if a.Grow(t.Context(), 100*mb) == nil {
					a.Complete()
				}
			}()
			synctest.Wait()
		}
		filler := hold(t, b, nil, 24*mb)
		for i, c := range []struct {
			from *namedConnection
			want bool
		}{
			{hog, true}, {hog, true}, {hog, false},
			{&namedConnection{client: "fleet"}, true}, {&namedConnection{client: "fleet"}, true}, {&namedConnection{client: "fleet"}, false},
			{&namedConnection{client: "second"}, true}, {&namedConnection{client: "third"}, true}, {&namedConnection{client: "fourth"}, false},
		} {
			a := b.Begin(c.from)
			if a.Sized(); a.TryGrow(mb) != c.want {
				t.Errorf("response %d, for %s, got memory: %t, want %t", i, c.from.client, !c.want, c.want)
			}
			a.Complete()
			all = append(all, a)
		}
		filler.End()
		all[0].End()
		if synctest.Wait(); all[1].Reserved() == 0 {
			t.Error("a large response waits for medium responses, want it to start")
		}
		for _, a := range all {
			a.End()
		}
		if len(b.held) != 0 || b.used != (usage{}) {
			t.Errorf("%+v and %d owners remain, want none", b.Stats(), len(b.held))
		}
	})
}

func TestSizedResponsesLeaveTheBuildingSlotsFree(t *testing.T) {
	b := New(Options{MaxBuilding: 1})
	for i := range 4 {
		a := b.Begin(nil)
		if i < 3 {
			a.Sized()
		}
		if !a.TryGrow(10 * mb) {
			t.Errorf("response %d has to wait, want it to start", i)
		}
	}
}
