package node

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestStopWaitsForRequestsWithinLimit(t *testing.T) {
	t.Parallel()
	const request = 50 * time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		for busyFor, want := range map[time.Duration]time.Duration{0: quietTime, request: request + quietTime, time.Hour: finishTimeout} {
			start := time.Now()
			finishRequests(t.Context(), func() bool { return time.Since(start) <= busyFor })
			if got := time.Since(start); got != want {
				t.Errorf("busy for %v: waited %v, want %v", busyFor, got, want)
			}
		}
	})
}
