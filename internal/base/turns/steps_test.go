package turns

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/wait"
)

// sendTime is how long work stays away from the queue after each step.
const sendTime = 100 * time.Microsecond

// keepStepping runs steps of the given cost for each work. stop returns the time of all their steps.
func keepStepping(t *testing.T, cost time.Duration, works ...*Work) (stop func() time.Duration) {
	ctx, cancel := context.WithCancel(t.Context())
	var all sync.WaitGroup
	var steps atomic.Int64
	for _, w := range works {
		all.Go(func() {
			defer w.End()
			for w.Take(ctx) == nil {
				wait.For(ctx, cost)
				w.Yield()
				steps.Add(1)
				wait.For(ctx, sendTime)
			}
		})
	}
	return func() time.Duration {
		cancel()
		all.Wait()
		return time.Duration(steps.Load()) * cost
	}
}

func beginAll(q *Queue, callers []string) (works []*Work) {
	for _, caller := range callers {
		works = append(works, begin(q, caller))
	}
	return works
}

func TestStepsShareTimeWithTheListsOfTheirConnection(t *testing.T) {
	t.Parallel()
	const period = 2 * time.Second
	for _, slots := range []int{1, 2} {
		for _, cost := range []time.Duration{5 * time.Millisecond, 90 * time.Millisecond, 3 * time.Second} {
			inBubble(t, slots, func(t *testing.T, q *Queue) {
				defer flood(t, q, fleet(16, "a/h/1"), cost, time.Hour)()
				wait.For(t.Context(), time.Second)
				defer flood(t, q, fleet(16, "a/#/1"), cost, time.Hour)() // these fill the client's limit
				wait.For(t.Context(), time.Second/2)

				watch := begin(q, "a/h/1")
				watch.Stepwise()
				stop := keepStepping(t, time.Millisecond, watch)
				wait.For(t.Context(), period)

				if got, want := stop(), period/50; got < want {
					t.Errorf("%d slots: the steps had %v beside lists of %v, want at least %v", slots, got, cost, want)
				}
			})
		}
	}
}

func TestShortStepsShareTimeWithLongSteps(t *testing.T) {
	t.Parallel()
	inBubble(t, 1, func(t *testing.T, q *Queue) {
		streams := keepStepping(t, 10*time.Millisecond, beginAll(q, fleet(16, "a/h/1"))...)
		watch := keepStepping(t, 200*time.Microsecond, begin(q, "a/h/1"))
		wait.For(t.Context(), 4*time.Second)

		if got, each := watch(), streams()/16; got < each*3/4 {
			t.Errorf("the short steps had %v, want about the %v of each other work", got, each)
		}
	})
}

func TestStepsDoNotDelayTheListsOfTheirConnection(t *testing.T) {
	t.Parallel()
	inBubble(t, 1, func(t *testing.T, q *Queue) {
		const period, cost = 2 * time.Second, 50 * time.Millisecond
		lists := flood(t, q, fleet(16, "a/h/1"), cost, time.Hour)
		steps := keepStepping(t, time.Millisecond, beginAll(q, fleet(100, "a/h/1"))...)
		wait.For(t.Context(), period)

		if got := steps(); got > period*5/4 {
			t.Errorf("the steps had %v in %v, want one at a time beside a list", got, period)
		}
		if got, full := lists(), int(period/cost); got < full*3/4 {
			t.Errorf("%d lists were served, want nearly %d", got, full)
		}
	})
}

func TestOnlyShortStepsOfTheSameConnectionRunBesideATurn(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		prepare func(turn, w *Work)
		want    bool
	}{
		"a step":             {func(_, _ *Work) {}, true},
		"a request":          {func(_, w *Work) { w.stepwise = false }, false},
		"a long step":        {func(_, w *Work) { w.steps.last = longTurn }, false},
		"another connection": {func(_, w *Work) { w.Caller.Connection = "2" }, false},
		"a limited client":   {func(_, w *Work) { w.Caller.Limit = 1 }, false},
		"beside a like step": {func(turn, _ *Work) { turn.Stepwise() }, false},
	} {
		inBubble(t, 1, func(t *testing.T, q *Queue) {

			turn, w := begin(q, "a/h/1"), begin(q, "a/h/1")
			w.Stepwise()
			test.prepare(turn, w)
			if err := turn.Take(t.Context()); err != nil {
				t.Fatal(err)
			}
			defer turn.End()

			ctx, cancel := context.WithTimeout(t.Context(), longTurn/2)
			defer cancel()
			if got := compute(ctx, w, 0) == nil; got != test.want {
				t.Errorf("%s: ran beside the turn: %t, want %t", name, got, test.want)
			}
		})
	}
}
