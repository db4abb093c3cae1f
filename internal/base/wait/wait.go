// Package wait provides a pause that a context can cancel, and an exponential back-off.
//
// Job: wait between two attempts without delaying a shutdown. Not its job: deciding whether to retry.
//
// Invariant: no timer outlives the call.
package wait

import (
	"context"
	"time"
)

// For waits until d has passed or ctx is done. It reports whether ctx is still alive.
func For(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-timer.C:
	}
	return ctx.Err() == nil
}
