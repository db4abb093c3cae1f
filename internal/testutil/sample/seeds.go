package sample

import (
	"fmt"
	"iter"
	"runtime"
	"sync"
	"testing"
	"time"
)

// Seeds returns count consecutive seeds, from Seed on. In an open-ended search, it ignores count,
// and continues until Duration has passed.
func Seeds(count int) iter.Seq[uint64] {
	return func(yield func(uint64) bool) {
		first, limit := uint64(Seed()), Duration()
		began := time.Now()
		for n := 0; limit == 0 && n < count || time.Since(began) < limit; n++ {
			if !yield(first + uint64(n)) {
				return
			}
		}
	}
}

// RunSeeds runs a subtest for each of Seeds(count), with one at a time on each processor, until one
// fails. t must be a top-level test in the directory dir of the main module.
func RunSeeds(t *testing.T, dir string, count int, test func(t *testing.T, seed uint64)) {
	// Parallel subtests would not begin before the loop ends, which an open-ended search waits for.
	slots := make(chan struct{}, runtime.GOMAXPROCS(0))
	var running sync.WaitGroup
	defer running.Wait()

	for seed := range Seeds(count) {
		slots <- struct{}{}
		if t.Failed() {
			return
		}
		running.Go(func() {
			defer func() { <-slots }()
			name := fmt.Sprint("seed=", seed)
			if !t.Run(name, func(t *testing.T) { test(t, seed) }) {
				t.Logf("rerun: %s=%d go test -count=1 -v -run '^%s$/^%s$' ./%s", SeedVariable, seed, t.Name(), name, dir)
			}
		})
	}
}
