package turns

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"holdfast.dev/holdfast/internal/base/maxprocs"
	"holdfast.dev/holdfast/internal/base/wait"
)

// inBubble runs f with a new queue on a virtual clock, and checks that f leaves nothing in the queue.
func inBubble(t *testing.T, slots int, f func(*testing.T, *Queue)) {
	synctest.Test(t, func(t *testing.T) {
		q := NewQueue(slots, nil)
		f(t, q)
		synctest.Wait()
		wait.For(t.Context(), lingerTime)
		synctest.Wait()
		if s := q.Stats(); s.Running != 0 || s.Waiting != 0 || len(q.root.children) != 0 || q.paused.Len() != 0 || q.root.running != 0 {
			t.Errorf("the queue ends with %+v and %d clients, want it empty", s, len(q.root.children))
		}
	})
}

// begin returns the work of a caller that is written as "client/host/connection".
func begin(q *Queue, caller string) *Work {
	parts := strings.Split(caller, "/")
	return Begin(Caller{Queue: q, Client: parts[0], Host: parts[1], Connection: parts[2]})
}

// hold returns a work that has a turn.
func hold(t *testing.T, q *Queue, caller string) *Work {
	t.Helper()
	w := begin(q, caller)
	if err := w.Take(t.Context()); err != nil {
		t.Fatal(err)
	}
	return w
}

// compute takes a turn and keeps it for d, unless ctx ends first.
func compute(ctx context.Context, w *Work, d time.Duration) error {
	defer w.End()
	if err := w.Take(ctx); err != nil {
		return err
	}
	wait.For(ctx, d)
	return ctx.Err()
}

// flood keeps a request of each caller outstanding until stop is called. A request that has no answer
// within patience is sent again. stop returns the number of answers.
func flood(t *testing.T, q *Queue, callers []string, cost, patience time.Duration) (stop func() int) {
	ctx, cancel := context.WithCancel(t.Context())
	var all sync.WaitGroup
	var answers atomic.Int64
	for i, caller := range callers {
		all.Go(func() {
			wait.For(ctx, time.Duration(i)*min(patience, time.Second)/time.Duration(len(callers)))
			for ctx.Err() == nil {
				try, cancel := context.WithTimeout(ctx, patience)
				if compute(try, begin(q, caller), cost) == nil {
					answers.Add(1)
				}
				cancel()
			}
		})
	}
	return func() int {
		cancel()
		all.Wait()
		return int(answers.Load())
	}
}

// fleet returns n callers, in which each # of the pattern is the caller's number.
func fleet(n int, pattern string) (callers []string) {
	for i := range n {
		callers = append(callers, strings.ReplaceAll(pattern, "#", fmt.Sprint(i)))
	}
	return callers
}

func TestSmallReadNeverWaits(t *testing.T) {
	t.Parallel()
	inBubble(t, 1, func(t *testing.T, q *Queue) {
		defer hold(t, q, "a/h/1").End()
		w := begin(q, "a/h/1")
		defer w.End()
		if err := errors.Join(w.Do(t.Context(), func() error { return w.Spend(Small) }), w.Expect(t.Context(), Small)); err != nil || q.Stats().Turns != 1 {
			t.Errorf("got %v and %d turns, want no error and only the other work's turn", err, q.Stats().Turns)
		}
	})
}

func TestLargeReadStartsAgainOnlyIfItHadToWait(t *testing.T) {
	t.Parallel()
	for busy, want := range map[bool]int{false: 1, true: 2} {
		inBubble(t, 1, func(t *testing.T, q *Queue) {
			if busy {
				time.AfterFunc(time.Second, hold(t, q, "a/h/1").End)
			}
			w, attempts := begin(q, "a/h/1"), 0
			defer w.End()
			err := w.Do(t.Context(), func() error {
				attempts++
				_ = w.Spend(Small + 1) // Do discards the result even if the read ignores the error
				return nil
			})
			if err != nil || attempts != want || !w.held {
				t.Errorf("busy %t: %d attempts (%v), want %d and a turn", busy, attempts, err, want)
			}
		})
	}
}

func TestReadStopsWhenItsCallerHasGone(t *testing.T) {
	t.Parallel()
	inBubble(t, 1, func(t *testing.T, q *Queue) {
		for _, w := range []*Work{begin(q, "a/h/1"), Begin(Caller{})} {
			ctx, cancel := context.WithCancel(t.Context())
			rows := 0
			err := w.Do(ctx, func() (err error) {
				for ; err == nil && rows < 1e6; rows++ {
					if err = w.Spend(Row); rows == 1000 {
						cancel()
					}
				}
				return err
			})
			if w.End(); !errors.Is(err, context.Canceled) || rows > 1002+Small/Row {
				t.Errorf("got %v after %d rows, want a cancellation soon after row 1,000", err, rows)
			}
		}
	})
}

func TestLightCallerDoesNotWaitBehindHeavyCaller(t *testing.T) {
	t.Parallel()
	for _, slots := range []int{1, 2, 16} {
		for _, cost := range []time.Duration{5 * time.Millisecond, 3 * time.Second} {
			for heavy, light := range map[string]string{"a/h/1": "a/h/2", "a/h/#": "a/other/1", "a/#/1": "b/h/1"} {
				inBubble(t, slots, func(t *testing.T, q *Queue) {
					defer flood(t, q, fleet(300, heavy), cost, time.Hour)()
					for range 5 {
						wait.For(t.Context(), 777*time.Millisecond)
						start, most := time.Now(), min(4*cost, longTurn)
						if err := compute(t.Context(), begin(q, light), 0); err != nil || time.Since(start) > most {
							t.Fatalf("%d slots: %s waited %v behind turns of %v of %s (%v), want at most %v", slots, light, time.Since(start), cost, heavy, err, most)
						}
					}
				})
			}
		}
	}
}

func TestLightConnectionPassesBusyConnectionsOfItsOwnClient(t *testing.T) {
	t.Parallel()
	inBubble(t, 2, func(t *testing.T, q *Queue) {
		const cost = 30 * time.Millisecond
		defer flood(t, q, fleet(60, "a/h/#"), cost, time.Hour)()
		wait.For(t.Context(), 2*time.Second)
		for range 20 {
			wait.For(t.Context(), 77*time.Millisecond)
			start := time.Now()
			if err := compute(t.Context(), begin(q, "a/h/light"), time.Millisecond); err != nil || time.Since(start) > 2*cost {
				t.Fatalf("the light connection waited %v (%v), want at most two turns", time.Since(start), err)
			}
		}
	})
}

func TestLightClientDoesNotWaitBehindSeveralHeavyClients(t *testing.T) {
	t.Parallel()
	inBubble(t, 2, func(t *testing.T, q *Queue) {
		for _, heavy := range []string{"a/h/#", "b/h/#", "c/#/1"} {
			defer flood(t, q, fleet(50, heavy), 3*time.Second, time.Hour)()
		}
		wait.For(t.Context(), 4*time.Second)
		for range 5 {
			wait.For(t.Context(), 777*time.Millisecond)
			start := time.Now()
			if err := compute(t.Context(), begin(q, "light/h/1"), 0); err != nil || time.Since(start) > longTurn {
				t.Fatalf("the light client waited %v (%v), want at most %v", time.Since(start), err, longTurn)
			}
		}
	})
}

func TestImpatientFleetGetsNearlyAllAnswers(t *testing.T) {
	t.Parallel()
	const cost, period = 50 * time.Millisecond, 30 * time.Second
	for _, pattern := range []string{"a/h/1", "a/h/#", "a/#/1", "#/h/1"} {
		inBubble(t, 2, func(t *testing.T, q *Queue) {
			stop := flood(t, q, fleet(400, pattern), cost, time.Second)
			wait.For(t.Context(), period)
			if got, full := stop(), int(2*period/cost); got < full*85/100 {
				t.Errorf("%s: %d answers, want at least 85%% of %d", pattern, got, full)
			}
		})
	}
}

func TestPatientCallerIsServedInAnImpatientFleet(t *testing.T) {
	t.Parallel()
	for pattern, patient := range map[string]string{"a/h/1": "a/h/1", "a/h/#": "a/h/x", "#/h/1": "x/h/1"} {
		inBubble(t, 1, func(t *testing.T, q *Queue) {
			defer flood(t, q, fleet(400, pattern), 20*time.Millisecond, time.Second)()
			wait.For(t.Context(), 2*time.Second)
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
			defer cancel()
			if err := compute(ctx, begin(q, patient), 0); err != nil {
				t.Errorf("%s: got %v, want a turn soon after all earlier callers have left", pattern, err)
			}
		})
	}
}

func TestPatientCallersAreServedInOrder(t *testing.T) {
	t.Parallel()
	inBubble(t, 1, func(t *testing.T, q *Queue) {
		first, order := hold(t, q, "a/h/x"), ""
		for i, caller := range fleet(10, "a/h/#") {
			go func() {
				defer hold(t, q, caller).End()
				order += fmt.Sprint(i)
			}()
			synctest.Wait()
		}
		first.End()
		if synctest.Wait(); order != "0123456789" {
			t.Errorf("served %s, want the order of arrival", order)
		}
	})
}

func TestBusyClientsShareTimeEqually(t *testing.T) {
	t.Parallel()
	inBubble(t, 1, func(t *testing.T, q *Queue) {
		hashes := flood(t, q, fleet(20, "logins/h/#"), 70*time.Millisecond, time.Hour)
		lists := flood(t, q, fleet(20, "lists/h/#"), time.Millisecond, time.Hour)
		wait.For(t.Context(), 10*time.Second)
		if a, b := 70*hashes(), lists(); min(a, b) < 4500 {
			t.Errorf("the clients had %d and %d ms, want about 5,000 each", a, b)
		}
	})
}

func TestPausedAndInterruptedWorkKeepsItsPlace(t *testing.T) {
	t.Parallel()
	for name, leave := range map[string]func(*testing.T, *Work){
		"paused": func(t *testing.T, w *Work) {
			if err := w.Take(t.Context()); err != nil || !w.Pause() {
				t.Fatalf("got %v, want a turn to pause", err)
			}
		},
		"interrupted": func(t *testing.T, w *Work) {
			interrupt := make(chan struct{})
			close(interrupt)
			w.InterruptOn(interrupt)
			if err := w.Take(t.Context()); !errors.Is(err, ErrInterrupted) {
				t.Fatalf("got %v, want ErrInterrupted", err)
			}
			w.InterruptOn(nil)
		},
	} {
		inBubble(t, 1, func(t *testing.T, q *Queue) {
			const cost = 10 * time.Millisecond
			defer flood(t, q, fleet(100, "a/h/#"), cost, time.Hour)()
			wait.For(t.Context(), 2*time.Second+cost/2) // no turn ends at this time
			w := begin(q, "a/h/x")
			leave(t, w)
			wait.For(t.Context(), 2*time.Second)
			start := time.Now()
			if err := compute(t.Context(), w, 0); err != nil || time.Since(start) > 2*cost {
				t.Errorf("%s work waited %v (%v), want at most two turns", name, time.Since(start), err)
			}
		})
	}
}

func TestOnlyLongTurnsOrManyWaitersAskForASpareProcessor(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		callers int
		cost    time.Duration
		want    int
	}{{16, time.Millisecond, 0}, {2, 70 * time.Millisecond, 2}, {2 * manyWaiters, time.Millisecond, 2}} {
		inBubble(t, 2, func(t *testing.T, q *Queue) {
			q.spare.jobs = maxprocs.NewJobs()
			counted := func() int {
				q.mu.Lock()
				defer q.mu.Unlock()
				return q.spare.counted
			}
			stop := flood(t, q, fleet(c.callers, "a/h/#"), c.cost, time.Hour)
			wait.For(t.Context(), 2*time.Second)
			during := counted()
			stop()
			if wait.For(t.Context(), time.Second); during != c.want || counted() != 0 {
				t.Errorf("%+v: %d jobs under load and %d afterward, want %d and 0", c, during, counted(), c.want)
			}
		})
	}
}

// TestRandomCallersKeepTheLimits runs every method in random order.
func TestRandomCallersKeepTheLimits(t *testing.T) {
	t.Parallel()
	for seed := range uint64(20) {
		slots := 1 + int(seed%3)
		inBubble(t, slots, func(t *testing.T, q *Queue) {
			var all sync.WaitGroup
			var inTurn atomic.Int64
			for i := range uint64(30) {
				all.Go(func() {
					r := rand.New(rand.NewPCG(seed, i))
					some := func(most time.Duration) time.Duration { return time.Duration(r.Int64N(int64(most))) }
					w := begin(q, fmt.Sprintf("%d/%d/%d", r.IntN(3), r.IntN(2), r.IntN(2)))
					defer w.End()
					for range 30 {
						ctx, cancel := context.WithTimeout(t.Context(), some(time.Second))
						interrupt, stop := context.WithTimeout(t.Context(), some(time.Second))
						w.InterruptOn(interrupt.Done())
						if w.Do(ctx, func() error { return w.Spend(r.IntN(2 * Small)) }) == nil && w.held {
							if n := inTurn.Add(1); n > int64(MostTurns(slots)+1) {
								t.Errorf("seed %d: %d turns at a time, want at most %d and a step", seed, n, MostTurns(slots))
							}
							wait.For(ctx, some(2*longTurn))
							inTurn.Add(-1)
						}
						cancel()
						stop()
						[]func(){w.End, w.Yield, w.Abandon, func() { w.Pause() }, func() { w.Rest(some(time.Second)) }}[r.IntN(5)]()
					}
				})
			}
			all.Wait()
			wait.For(t.Context(), time.Second) // the last rest
		})
	}
}
