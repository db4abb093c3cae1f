// Package wait provides a sleep and periodic loops that a context can cancel, and aligned timers.
// It also determines how long a connection waits for a host name and for each of its addresses.
//
// It lets callers wait between retries without delaying shutdown. Retry policy is left to the
// caller. No timer outlives a call of For.
package wait

import (
	"context"
	"iter"
	"sync"
	"time"
)

// For waits until d has elapsed or ctx is done. It returns false if ctx is done.
func For(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-timer.C:
	}
	return ctx.Err() == nil
}

// Every yields the time at the end of each period, until ctx is done. Like a time.Ticker, it drops
// the ticks that a slow loop body misses.
func Every(ctx context.Context, period time.Duration) iter.Seq[time.Time] {
	return ticks(ctx, period, false)
}

// NowAndEvery is like Every, but first yields without waiting, even if ctx is already done.
func NowAndEvery(ctx context.Context, period time.Duration) iter.Seq[time.Time] {
	return ticks(ctx, period, true)
}

func ticks(ctx context.Context, period time.Duration, immediate bool) iter.Seq[time.Time] {
	return func(yield func(time.Time) bool) {
		ticker := time.NewTicker(period)
		defer ticker.Stop()
		for more := !immediate || yield(time.Now()); more; {
			select {
			case <-ctx.Done():
				return
			case now := <-ticker.C:
				more = ctx.Err() == nil && yield(now)
			}
		}
	}
}

// ProgressPeriod is the time between two log messages about the progress of long work.
const ProgressPeriod = 5 * time.Second

// Meanwhile calls f in another goroutine at the end of each period. No call runs after stop returns.
func Meanwhile(ctx context.Context, period time.Duration, f func()) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() {
		for range Every(ctx, period) {
			f()
		}
	})
	return func() { cancel(); running.Wait() }
}

// Signal wakes the receiver of a buffered channel. It does nothing if a signal is already pending.
func Signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Closed reports whether c is closed, without waiting. No value may be sent on c.
func Closed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
