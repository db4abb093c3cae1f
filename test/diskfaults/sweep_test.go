package diskfaults

import (
	"fmt"
	"hash/fnv"
	"maps"
	"math/rand/v2"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/sample"
)

// pick is like sample.Pick, with a third size for -short.
func pick[T any](short, gate, full T) T {
	if testing.Short() {
		gate = short
	}
	return sample.Pick(gate, full)
}

// sweep runs the cases of a test as subtests, and counts their outcomes.
type sweep struct {
	t     *testing.T
	rerun sync.Once

	mu       sync.Mutex
	outcomes map[string]map[string]int // by outcome, then by detail
}

func newSweep(t *testing.T) *sweep {
	// A member that has stopped stays reachable for another collection or two. The collector takes
	// that for live memory, so with its default setting the heap would keep growing.
	if sample.Full() || !testing.Short() {
		before := debug.SetGCPercent(50)
		t.Cleanup(func() { debug.SetGCPercent(before) })
	}

	s := &sweep{t: t, outcomes: map[string]map[string]int{}}
	s.explainFailure(t)
	t.Cleanup(func() {
		for _, outcome := range slices.Sorted(maps.Keys(s.outcomes)) {
			t.Logf("%s: %v", outcome, s.outcomes[outcome])
		}
	})
	return s
}

// explainFailure prints the command that repeats t, if t is the first test of the sweep to fail.
func (s *sweep) explainFailure(t *testing.T) {
	t.Cleanup(func() {
		if t.Failed() {
			s.rerun.Do(func() { t.Log("rerun: " + rerunCommand(t.Name())) })
		}
	})
}

func rerunCommand(test string) string {
	pattern := "^" + strings.ReplaceAll(regexp.QuoteMeta(test), "/", "$/^") + "$"
	short := ""
	if testing.Short() {
		short = " -short"
	}
	return fmt.Sprintf("%s=%d %s=%d go -C test test -count=1 -v -timeout 0%s -run '%s' ./diskfaults",
		sample.FullVariable, sample.Pick(0, 1), sample.SeedVariable, sample.Seed(), short, pattern)
}

// run runs one case, unless an earlier case has failed.
func (s *sweep) run(name string, f func(t *testing.T)) {
	if s.t.Failed() {
		return
	}
	s.t.Run(name, func(t *testing.T) {
		s.explainFailure(t)
		f(t)
	})
}

// count records the outcome of a fault. The detail appears only in the log.
func (s *sweep) count(outcome, detail string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.outcomes[outcome] == nil {
		s.outcomes[outcome] = map[string]int{}
	}
	s.outcomes[outcome][detail]++
}

// total returns the number of faults that had one of the outcomes.
func (s *sweep) total(outcomes ...string) (n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, outcome := range outcomes {
		for _, count := range s.outcomes[outcome] {
			n += count
		}
	}
	return n
}

// Logf implements record.Logger. It drops the figures of a sweep that has failed, because they claim
// that the guarantee was met.
func (s *sweep) Logf(format string, args ...any) {
	if !s.t.Failed() {
		s.t.Logf(format, args...)
	}
}

// newRand returns a generator that depends only on the seed and the name of t, so that a case makes
// the same choices when it runs alone.
func newRand(t testing.TB) *rand.Rand {
	name := fnv.New64a()
	name.Write([]byte(t.Name()))
	return rand.New(rand.NewPCG(uint64(sample.Seed()), name.Sum64()))
}

// fork returns a generator for choices whose number varies between runs, which must not shift the
// later choices of rng.
func fork(rng *rand.Rand) *rand.Rand { return rand.New(rand.NewPCG(rng.Uint64(), 0)) }

func oneOf[T any](rng *rand.Rand, choices ...T) T { return choices[rng.IntN(len(choices))] }

// every returns each step-th number from 1 to last. The seed selects the first.
func every(step, last int64) (numbers []int64) {
	for n := 1 + (sample.Seed()+step-1)%step; n <= last; n += step {
		numbers = append(numbers, n)
	}
	return numbers
}

// concurrently calls f for each item, on the given number of goroutines.
func concurrently[T any](workers int, items []T, f func(T)) {
	queue := make(chan T)
	var running sync.WaitGroup
	for range workers {
		running.Go(func() {
			for item := range queue {
				f(item)
			}
		})
	}

	for _, item := range items {
		queue <- item
	}
	close(queue)
	running.Wait()
}
