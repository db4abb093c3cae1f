// Package wait provides a sleep that a context can cancel, and aligned periodic timers.
//
// It lets callers wait between retries without delaying shutdown. Retry policy is left to the
// caller. No timer outlives a call of For.
package wait

import (
	"context"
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
