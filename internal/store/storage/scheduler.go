package storage

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

const (
	// corruptPause is the time between two attempts to compact once stored bytes did not verify. Pebble begins a failed compaction again
	// at once, which would keep a processor busy for as long as the damage is there.
	corruptPause = 10 * time.Second
	// compactionPoll is how often the scheduler looks whether a compaction that waits may begin.
	compactionPoll = 100 * time.Millisecond
)

// scheduler lets as many compactions run as pebble asks for. It lets none run for a while after one has met a corrupt block, and none before
// the engine is open: pebble.Open would wait for those that a crash has left undone, which takes seconds.
type scheduler struct {
	db      pebble.DBForCompaction
	wake    chan struct{}
	stop    chan struct{}
	stopped chan struct{}
	open    atomic.Bool
	waiting atomic.Bool  // a compaction may wait for permission
	grown   atomic.Bool  // there may be more tables since, and a corrupt block
	pause   atomic.Int64 // no compaction begins before that time, in unix nanoseconds

	sound context.Context //nolint:containedctx // ends with the reason when a compaction has met a corrupt block
	spoil context.CancelCauseFunc

	mu      sync.Mutex // a leaf
	running int
	closed  bool
}

func newScheduler() *scheduler {
	s := &scheduler{wake: make(chan struct{}, 1), stop: make(chan struct{}), stopped: make(chan struct{})}
	s.sound, s.spoil = context.WithCancelCause(context.Background())
	return s
}

// opened lets compactions begin.
func (s *scheduler) opened() {
	s.open.Store(true)
	s.poke()
}

// corrupt is told of a compaction that has met a corrupt block.
func (s *scheduler) corrupt(err error) {
	s.pause.Store(time.Now().Add(corruptPause).UnixNano())
	s.spoil(err)
	s.grown.Store(true)
}

// flushed is told of a new table.
func (s *scheduler) flushed() {
	if s.sound.Err() != nil {
		s.grown.Store(true)
	}
}

// crowded returns the reason why no batch can be applied any more: compactions that fail leave no room for new tables. Pebble would have the
// batch wait for ever, and a new state, which is installed between two batches, with it.
func (s *scheduler) crowded(db *pebble.DB) error {
	if !s.grown.Swap(false) || db.Metrics().Levels[0].Sublevels < stopSublevels-stopMemTables {
		return nil
	}
	s.grown.Store(true)
	return context.Cause(s.sound)
}

// behind reports whether so much is left to compact that pebble asks for more than one compaction at a time.
func (s *scheduler) behind() bool { return s.db.GetAllowedWithoutPermission() > 1 }

// Register implements pebble.CompactionScheduler.
func (s *scheduler) Register(_ int, db pebble.DBForCompaction) {
	s.db = db
	go s.run()
}

// Unregister implements pebble.CompactionScheduler.
func (s *scheduler) Unregister() {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	close(s.stop)
	<-s.stopped
}

// TrySchedule implements pebble.CompactionScheduler.
func (s *scheduler) TrySchedule() (bool, pebble.CompactionGrantHandle) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed || !s.freeLocked() {
		s.poke()
		return false, nil
	}
	s.running++
	return true, s
}

func (s *scheduler) freeLocked() bool {
	return s.open.Load() && time.Now().UnixNano() >= s.pause.Load() && s.db.GetAllowedWithoutPermission() > s.running
}

// UpdateGetAllowedWithoutPermission implements pebble.CompactionScheduler.
func (s *scheduler) UpdateGetAllowedWithoutPermission() { s.poke() }

func (s *scheduler) poke() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// run begins compactions that had to wait.
func (s *scheduler) run() {
	defer close(s.stopped)
	for {
		var poll <-chan time.Time
		if s.waiting.Load() {
			poll = time.After(compactionPoll)
		}
		select {
		case <-s.stop:
			return
		case <-s.wake:
		case <-poll:
		}
		s.grant()
	}
}

func (s *scheduler) grant() {
	for {
		s.mu.Lock()
		free := s.freeLocked()
		s.mu.Unlock()
		s.waiting.Store(!free)
		if !free {
			return
		}
		if waits, _ := s.db.GetWaitingCompaction(); !waits || !s.db.Schedule(s) {
			return
		}
		s.mu.Lock()
		s.running++
		s.mu.Unlock()
	}
}

// Started implements pebble.CompactionGrantHandle.
func (s *scheduler) Started() {}

// MeasureCPU implements pebble.CompactionGrantHandle.
func (s *scheduler) MeasureCPU(pebble.CompactionGoroutineKind) {}

// CumulativeStats implements pebble.CompactionGrantHandle.
func (s *scheduler) CumulativeStats(pebble.CompactionGrantHandleStats) {}

// Done implements pebble.CompactionGrantHandle.
func (s *scheduler) Done() {
	s.mu.Lock()
	s.running--
	s.mu.Unlock()
	s.poke()
}
