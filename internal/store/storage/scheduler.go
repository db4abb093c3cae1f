package storage

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"holdfast.dev/holdfast/internal/base/wait"
)

const (
	// corruptPause is the delay between compaction attempts after corruption is found. Pebble
	// retries a failed compaction immediately, which would keep a CPU busy for as long as the
	// corruption exists.
	corruptPause = 10 * time.Second
	// compactionPoll is how often the scheduler checks whether a waiting compaction can start.
	compactionPoll = 100 * time.Millisecond
	// overdueSlots is the number of concurrent compactions while blob file rewrites are overdue. Pebble
	// 2.1 picks a rewrite only if no other compaction can start, so sustained writes starve rewrites.
	// With spare slots, the running compactions soon exclude all other candidates.
	overdueSlots = 8

	// A burst of large values ends when no batch has been applied for burstGap, or no memtable has
	// been flushed for burstFlushGap.
	burstGap      = 100 * time.Millisecond
	burstFlushGap = 3 * time.Second
	// A flush belongs to a burst if its input is more than burstRatio times as large as its tables.
	burstRatio = 100

	// busyFlushGap is the time after a flush during which the engine counts as busy; see resting.
	busyFlushGap = 10 * time.Second
	// tombstoneReason is Pebble's name for the compaction of a table that has many tombstones.
	tombstoneReason = "tombstone-density"
)

// scheduler runs as many compactions as Pebble requests, and more while blob file rewrites are
// overdue. Compactions are suspended temporarily after a compaction encounters a corrupt block or
// runs out of space. Compactions are also deferred until the engine is open, because pebble.Open
// would otherwise wait for seconds on compactions left over from a crash.
type scheduler struct {
	db      pebble.DBForCompaction
	settle  func()      // called after each compaction
	overdue func() bool // reports whether blob file rewrites are overdue
	cramped func() bool // reports whether compactions must run one at a time
	wake    chan struct{}
	stop    chan struct{}
	stopped chan struct{}
	open    atomic.Bool
	waiting atomic.Bool  // a compaction may be waiting for permission
	grown   atomic.Bool  // corruption was found, and tables may have been added since the last check
	pause   atomic.Int64 // no compaction starts before this time, in Unix nanoseconds

	manual atomic.Int32 // number of requested compactions that have not returned

	// These times are in Unix nanoseconds; see inBurst and resting.
	lastApply, lastFlush, lastBlobFlush, lastBlobDelete, restUntil atomic.Int64

	healthy     context.Context // canceled with the cause when a compaction finds corruption
	markCorrupt context.CancelCauseFunc

	simulated bool // see Options.Simulated

	mu      sync.Mutex // leaf lock
	running int
	closed  bool
}

func newScheduler(settle func(), overdue, cramped func() bool) *scheduler {
	s := &scheduler{settle: settle, overdue: overdue, cramped: cramped, wake: make(chan struct{}, 1), stop: make(chan struct{}), stopped: make(chan struct{})}
	s.healthy, s.markCorrupt = context.WithCancelCause(context.Background())
	return s
}

// opened allows compactions to start.
func (s *scheduler) opened() {
	s.open.Store(true)
	s.poke()
}

// reportCorruption records that a compaction has encountered a corrupt block.
func (s *scheduler) reportCorruption(err error) {
	s.delay(corruptPause)
	s.markCorrupt(err)
	s.grown.Store(true)
}

// delay keeps compactions from starting for at least d. Its callers hold Pebble's lock.
func (s *scheduler) delay(d time.Duration) {
	s.pause.Store(max(s.pause.Load(), time.Now().Add(d).UnixNano()))
}

// applied records that b has been applied.
func (s *scheduler) applied(b *Batch) {
	now := time.Now().UnixNano()
	s.lastApply.Store(now)
	if b.freesBlobs {
		s.lastBlobDelete.Store(now)
	}
}

// inBurst reports whether large values are arriving quickly, and none are being deleted. Each flush
// then adds only a few rows to the tables, but compacting these rows rewrites the whole base level
// and frees no space. Compactions therefore wait until they are behind or the burst has ended.
func (s *scheduler) inBurst() bool {
	return within(&s.lastApply, burstGap) && within(&s.lastBlobFlush, burstFlushGap) && !within(&s.lastBlobDelete, burstFlushGap)
}

func within(t *atomic.Int64, d time.Duration) bool {
	return time.Duration(time.Now().UnixNano()-t.Load()).Abs() < d
}

// resting reports whether optional compactions wait. Pebble compacts each table that has many
// tombstones down to the last level, so a stream of scattered deletions would rewrite the store
// after every flush. A busy engine therefore pauses after each such compaction, unless it needs the
// space. Pebble keeps its choice of a waiting compaction, which would also delay a requested one.
func (s *scheduler) resting() bool {
	if time.Now().UnixNano() >= s.restUntil.Load() || !within(&s.lastFlush, busyFlushGap) {
		return false
	}
	return s.manual.Load() == 0 && !within(&s.lastBlobDelete, burstFlushGap) && !s.cramped()
}

// compacted records the end of a compaction.
func (s *scheduler) compacted(info pebble.CompactionInfo) {
	if info.Reason == tombstoneReason {
		s.restUntil.Store(time.Now().Add(wasteCooldown * info.TotalDuration).UnixNano())
	}
}

// flushed records that a flush has added tables.
func (s *scheduler) flushed(info pebble.FlushInfo) {
	s.lastFlush.Store(time.Now().UnixNano())
	hasBlobs := func(t pebble.TableInfo) bool { return len(t.GetBlobReferenceFiles()) > 0 }
	if slices.ContainsFunc(info.Output, hasBlobs) && burstRatio*tableBytes(info.Output) < int64(info.InputBytes) {
		s.lastBlobFlush.Store(time.Now().UnixNano())
	}
	if s.healthy.Err() != nil {
		s.grown.Store(true)
	}
}

// checkCapacity returns an error if no more batches can be applied because failing compactions have
// left no capacity for new tables. Without this check, Pebble would block the batch forever. A
// blocked batch would also prevent the installation of a replacement state, which happens between
// batches.
func (e *Engine) checkCapacity() error {
	s := e.scheduler
	if !s.grown.Swap(false) || dbOf(e).Metrics().Levels[0].Sublevels < stopSublevels-stopMemTables {
		return nil
	}
	s.grown.Store(true)
	return context.Cause(s.healthy)
}

// behind reports whether the compaction backlog is large enough that Pebble requests concurrent
// compactions.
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
	if s.simulated || s.resting() || !s.reserve(0) { // only grant can tell whether the compaction is optional
		s.poke()
		return false, nil
	}
	return true, s
}

// reserve counts another compaction as running if it may start.
func (s *scheduler) reserve(slots int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed || !s.freeLocked(slots) {
		return false
	}
	s.running++
	return true
}

func (s *scheduler) release() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running--
}

func (s *scheduler) freeLocked(slots int) bool {
	if s.running > 0 && s.cramped() || slots == 0 && s.inBurst() && !s.behind() {
		return false
	}
	return s.open.Load() && time.Now().UnixNano() >= s.pause.Load() && max(slots, s.db.GetAllowedWithoutPermission()) > s.running
}

// UpdateGetAllowedWithoutPermission implements pebble.CompactionScheduler.
func (s *scheduler) UpdateGetAllowedWithoutPermission() { s.poke() }

func (s *scheduler) poke() { wait.Signal(s.wake) }

// run starts compactions that were deferred.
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

// awaitTurn reports whether the scheduler may look for a compaction. In a simulation, it first lets
// the clock advance, which happens only when all other goroutines are blocked. A compaction would
// otherwise race with batches, and the MANIFEST records the sequence number at its end.
func (s *scheduler) awaitTurn() bool {
	if !s.simulated {
		return true
	}
	select {
	case <-time.After(time.Nanosecond):
	case <-s.stop:
		return false
	}
	select {
	case <-s.wake: // this turn serves all earlier signals, whenever they were sent
	default:
	}
	return true
}

func (s *scheduler) grant() {
	for s.awaitTurn() {
		s.mu.Lock()
		spare := s.freeLocked(overdueSlots)
		s.mu.Unlock()
		slots := 0
		if spare && s.overdue() { // overdue also updates the policy for the next compaction
			slots = overdueSlots
		}
		// Reserve the slot first. Otherwise TrySchedule could take it as soon as Schedule has returned.
		reserved := s.reserve(slots)
		s.waiting.Store(!reserved)
		if !reserved {
			return
		}
		waits, next := s.db.GetWaitingCompaction()
		rests := waits && next.Optional && slots == 0 && s.resting()
		if s.waiting.Store(rests); !waits || rests || !s.db.Schedule(s) {
			s.release()
			return
		}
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
	s.settle()
	s.release()
	s.poke()
}
