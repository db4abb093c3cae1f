// Package gctune sets how much garbage a server may have before the garbage collector runs.
//
// Job: that, for the whole process. Go's default is as much as there is live memory. But most of a member's live memory is caches and unflushed
// tables without pointers, which cost a collection nothing: the default doubles them for no gain. Not its job: limits of memory (GOMEMLIMIT).
//
// Invariants: it does nothing if GOGC is set.
//
// Lock order: none. Key schema: none.
package gctune

import (
	"context"
	"os"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

const (
	leastGarbage = 24 << 20 // each collection has a fixed cost too, and empties pools and shrinks stacks
	leastPercent = 25       // large answers and snapshots allocate fast
	mostPercent  = 200      // live memory can grow much between two looks
	period       = 250 * time.Millisecond
)

// Pace adjusts the collector until stop is called.
func Pace() (stop func()) {
	ctx, stop := context.WithCancel(context.Background())
	if os.Getenv("GOGC") == "" {
		go pace(ctx)
	}
	return stop
}

func pace(ctx context.Context) {
	defer debug.SetGCPercent(100)
	samples := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/total:bytes"}}
	tick := time.NewTicker(period)
	defer tick.Stop()
	for set := 100; ; {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		metrics.Read(samples)
		if p := percent(samples[0].Value.Uint64(), samples[1].Value.Uint64()); 5*max(p-set, set-p) > set { // a change stops the world for a moment
			debug.SetGCPercent(p)
			set = p
		}
	}
}

// percent returns the GOGC that allows as much garbage as a collection has to scan, so that the cost of an allocated byte stays bounded.
func percent(live, scanned uint64) int {
	return int(min(max(100*max(leastGarbage, scanned)/max(live, 1), leastPercent), mostPercent))
}
