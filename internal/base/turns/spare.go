package turns

import (
	"time"

	"holdfast.dev/holdfast/internal/base/maxprocs"
)

// A spare processor keeps other requests fast, but makes each of them cost about a third more CPU time.
// Turns therefore count as jobs only while one of them outlasts Go's time slice, or very many wait.
const (
	sampleTime  = 20 * time.Millisecond
	timeSlice   = 10 * time.Millisecond
	manyWaiters = 128
	holdSamples = 5 // how long the jobs stay counted, because a change of GOMAXPROCS stops the world
)

// spare is the part of Queue that asks for a spare processor. Queue.mu guards it.
type spare struct {
	jobs     *maxprocs.Jobs
	sampling bool
	counted  int // turns that count as jobs
	hold     int // samples until counted can fall
}

// watchLocked starts the samples, which continue while turns run or count as jobs.
func (q *Queue) watchLocked() {
	if s := &q.spare; s.jobs != nil && !s.sampling {
		s.sampling = true
		time.AfterFunc(sampleTime, q.sample)
	}
}

func (q *Queue) sample() {
	q.mu.Lock()
	defer q.mu.Unlock()
	s, busy := &q.spare, 0
	if len(q.running) > 0 && (time.Since(q.running[0].since) >= timeSlice || q.stats.Waiting >= manyWaiters) {
		busy = len(q.running)
	}
	if s.hold--; busy >= s.counted || s.hold <= 0 {
		if busy != s.counted {
			s.jobs.Add(int32(busy - s.counted))
		}
		s.counted, s.hold = busy, holdSamples
	}
	if s.sampling = false; len(q.running)+s.counted > 0 {
		q.watchLocked()
	}
}
