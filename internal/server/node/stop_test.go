package node

import (
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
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

// A stop signal can arrive while a fatal error closes the member.
func TestDrainDuringClose(t *testing.T) {
	t.Parallel()
	for range 5000 {
		f := &clientSide{grpc: grpc.NewServer()}
		var signal sync.WaitGroup
		f.work.Add(1)
		signal.Go(func() {
			runtime.Gosched()
			f.work.Done() // the last server returns
			f.drain()
		})
		if err := f.close(); err != nil {
			t.Fatal(err)
		}
		signal.Wait()
	}
}
