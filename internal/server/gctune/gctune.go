// Package gctune adjusts the garbage collection target for the whole process, and releases the
// memory that only its start needed.
//
// By default, Go allows as much garbage as there is live memory. Most of a member's live memory
// consists of caches and unflushed tables, which contain no pointers and cost nothing to scan, so
// the default would double the memory use for no benefit.
//
// The package does not set a memory limit (GOMEMLIMIT), and keeps the target if GOGC is set.
package gctune

import (
	"context"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

const (
	// Each collection also has a fixed cost, empties pools and shrinks stacks. The garbage of
	// garbageTime is therefore always allowed, within these bounds.
	quietGarbage = 4 << 20
	busyGarbage  = 24 << 20
	garbageTime  = 2 * time.Second

	minPercent = 25  // large responses and snapshots allocate quickly
	maxPercent = 200 // live memory can grow a lot between samples
	period     = 250 * time.Millisecond
)

// Pace adjusts the collector until stop is called.
func Pace() (stop func()) {
	ctx, stop := context.WithCancel(context.Background())
	if os.Getenv("GOGC") == "" {
		go pace(ctx)
	}
	return stop
}

// pace samples the heap every period while collections occur. An idle process is not woken until
// the next collection.
func pace(ctx context.Context) {
	defer debug.SetGCPercent(100)
	samples := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/total:bytes"}, {Name: "/gc/cycles/total:gc-cycles"}, {Name: "/gc/heap/allocs:bytes"}}
	garbage, allocated, sampled := uint64(0), uint64(0), time.Now()
	for set, cycles := 100, uint64(0); ; {
		next := nextCollection()
		metrics.Read(samples)
		total, now := samples[3].Value.Uint64(), time.Now()
		garbage = allowance(garbage, total-allocated, now.Sub(sampled))
		allocated, sampled = total, now
		// Allowing as much garbage as a collection has to scan bounds the cost per allocated byte.
		if p := percent(samples[0].Value.Uint64(), max(garbage, samples[1].Value.Uint64())); 5*max(p-set, set-p) > set { // each change briefly stops the world
			debug.SetGCPercent(p)
			set = p
		}
		var tick <-chan time.Time
		if n := samples[2].Value.Uint64(); n != cycles {
			cycles, tick, next = n, time.After(period), nil
		}
		select {
		case <-ctx.Done():
			return
		case <-tick:
		case <-next:
		}
	}
}

// nextCollection returns a channel that is closed after the next garbage collection.
func nextCollection() <-chan struct{} {
	done := make(chan struct{})
	runtime.AddCleanup(new(*byte), func(c chan struct{}) { close(c) }, done) // an object with a pointer is never batched with others
	return done
}

// allowance estimates the bytes that were allocated in the last garbageTime, from the previous estimate
// and the allocations since then.
func allowance(previous, allocated uint64, elapsed time.Duration) uint64 {
	recent := float64(previous+allocated) * float64(garbageTime) / float64(garbageTime+elapsed)
	return min(max(uint64(recent), quietGarbage), busyGarbage)
}

// percent returns the GOGC value that allows the given amount of garbage.
func percent(live, garbage uint64) int {
	return int(min(max(100*garbage/max(live, 1), minPercent), maxPercent))
}
