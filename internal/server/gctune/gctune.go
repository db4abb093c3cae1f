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
	minGarbage = 24 << 20 // each collection also has a fixed cost, empties pools and shrinks stacks
	minPercent = 25       // large responses and snapshots allocate quickly
	maxPercent = 200      // live memory can grow a lot between samples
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

// pace samples the heap every period while collections occur. The samples change only with a
// collection, so an idle process is not woken until the next collection.
func pace(ctx context.Context) {
	defer debug.SetGCPercent(100)
	samples := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/total:bytes"}, {Name: "/gc/cycles/total:gc-cycles"}}
	for set, cycles := 100, uint64(0); ; {
		next := nextCollection()
		metrics.Read(samples)
		if p := percent(samples[0].Value.Uint64(), samples[1].Value.Uint64()); 5*max(p-set, set-p) > set { // each change briefly stops the world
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

// percent returns the GOGC value that allows as much garbage as a collection has to scan, which
// bounds the cost per allocated byte.
func percent(live, scanned uint64) int {
	return int(min(max(100*max(minGarbage, scanned)/max(live, 1), minPercent), maxPercent))
}
