package e2e

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"holdfast.dev/holdfast/test/e2e/fixture"
)

func TestOpenLoopCountsStallInEveryRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stop, cancel := context.WithTimeout(t.Context(), 995*time.Millisecond)
		defer cancel()
		resumes := time.Now().Add(500 * time.Millisecond)
		m := fixture.OpenLoop(stop, fixture.QuietPeriod, func() error {
			if stall := time.Until(resumes); stall > 0 {
				fixture.Wait(t.Context(), stall)
				return io.ErrNoProgress
			}
			return nil
		})
		if len(m.Latencies) != 100 || m.Failed != 50 || m.Slowest() != 500*time.Millisecond || m.Latencies[74] != 250*time.Millisecond {
			t.Errorf("got %v, want 100 requests, of which 50 fail after 10 to 500 ms", m)
		}
	})
}
