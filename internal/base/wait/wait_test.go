package wait

import (
	"context"
	"fmt"
	"iter"
	"testing"
	"testing/synctest"
	"time"
)

func TestFor(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 90*time.Second)
		defer cancel()
		start := time.Now()
		if !For(ctx, time.Minute) || time.Since(start) != time.Minute {
			t.Errorf("the first pause ended after %v", time.Since(start))
		}
		if For(ctx, time.Minute) || time.Since(start) != 90*time.Second {
			t.Errorf("the second pause ended after %v", time.Since(start))
		}
		if For(ctx, 0) {
			t.Error("a context that is done counts as alive")
		}
	})
}

func TestPeriodicLoops(t *testing.T) {
	t.Parallel()
	for want, loop := range map[string]func(context.Context, time.Duration) iter.Seq[time.Time]{"[2s 4s]": Every, "[0s 2s 4s]": NowAndEvery} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			defer cancel()
			start := time.Now()
			var got []time.Duration
			for now := range loop(ctx, 2*time.Second) {
				got = append(got, now.Sub(start))
				For(ctx, time.Second/2) // the body does not delay the next tick
			}
			if fmt.Sprint(got) != want {
				t.Errorf("the loop ran at %v, want %s", got, want)
			}
			for range loop(t.Context(), time.Second) {
				break
			}
		})
	}
}

func TestMeanwhileCallsUntilStopped(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		calls := 0
		stop := Meanwhile(t.Context(), 2*time.Second, func() { calls++ })
		For(t.Context(), 5*time.Second)
		stop()
		if For(t.Context(), time.Minute); calls != 2 {
			t.Errorf("got %d calls, want 2", calls)
		}
	})
}
