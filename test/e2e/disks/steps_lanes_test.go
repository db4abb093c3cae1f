package disks

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/sample"
)

// lanes is how many clusters share the steps of one test at most. Each of them mostly waits, for instance until a member has been silent for so
// long that it counts as lost. The flag -parallel says how many there are at the same time.
const lanes = 16

// killInLanes kills a program before every stride-th step. newLane makes a cluster. kill has the program end before its nth step,
// looks whether all is well afterwards, and returns what the step was; empty: the program has fewer steps.
func killInLanes(t *testing.T, stride int, newLane func(t *testing.T) (kill func(n int) (before string))) *sharedSteps {
	t.Helper()
	steps := sampleSteps(t, stride)
	s := &sharedSteps{next: steps.first, stride: steps.stride}
	t.Cleanup(func() {
		requireKills(t, s.kills)
		t.Logf("killed before %d steps", s.kills)
	})

	// Each lane takes one step beyond the last, which would outweigh the few steps of the gate.
	for i := range sample.Pick(1, lanes) {
		t.Run(fmt.Sprint("lane", i), func(t *testing.T) {
			t.Parallel()
			var kill func(int) string
			for n := s.take(); n > 0; n = s.take() {
				if kill == nil {
					kill = newLane(t)
				}
				began := time.Now()
				before := kill(n)
				s.done(before)
				t.Logf("step %d: killed before %q, %.0f s", n, before, time.Since(began).Seconds())
			}
		})
	}
	return s
}

// sharedSteps gives out the steps to the lanes.
type sharedSteps struct {
	mu           sync.Mutex
	next, stride int
	kills        int
	over         bool // the program has no more steps
}

// take returns the next step, or 0.
func (s *sharedSteps) take() (n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.over {
		return 0
	}
	n = s.next
	s.next += s.stride
	return n
}

func (s *sharedSteps) done(before string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if before == "" {
		s.over = true
		return
	}
	s.kills++
}
