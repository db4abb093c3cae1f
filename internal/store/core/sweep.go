package core

import (
	"cmp"
	"context"
	"time"

	"holdfast.dev/holdfast/internal/store/mvcc"
)

const (
	// The rows of the revision log that one step of a sweep looks at. The engine makes batches visible in their order, so a write waits for
	// the step that runs.
	leastSweepRows = 128
	mostSweepRows  = 64 << 10
	// pausedSweepRows is the default if a pause was asked for, as etcd has it.
	pausedSweepRows = 1000

	longestRest = 10 * time.Millisecond // after a step, whatever the clock says
	busyFor     = time.Second           // how long after a write the next one is expected
)

// sweepPace sizes the steps of a sweep by what others write meanwhile. The zero value begins a sweep.
type sweepPace struct {
	begun     bool
	changes   uint64 // of all spaces, at the last step
	busyUntil time.Time
}

// next returns the rows of the next step, and whether others write. Each change leaves a row for a later sweep, so a step takes twice as
// many as there were since the last one: then the sweep keeps up, however seldom it gets its turn.
func (p *sweepPace) next(now time.Time, changes uint64) (rows int, busy bool) {
	var came uint64
	if p.begun && changes > p.changes { // a new state counts from 0 again
		came, p.busyUntil = changes-p.changes, now.Add(busyFor)
	}
	p.begun, p.changes = true, changes
	return int(min(max(2*came, leastSweepRows), mostSweepRows)), now.Before(p.busyUntil)
}

// sweepAll deletes the rows of a space that the compactions so far have made unreachable.
func (j *Janitor) sweepAll(ctx context.Context, space mvcc.SpaceID, pause time.Duration) error {
	g := j.acquire()
	until := g.machine.Space(space).CompactRevision()
	g.release()
	for pace := new(sweepPace); ; sleep(ctx, pause) {
		if err := j.checkRunning(ctx); err != nil {
			return err
		}
		if more, err := j.sweepStep(ctx, space, until, pace); err != nil || !more {
			return err
		}
	}
}

// sweepStep deletes some rows, and reports whether the compaction at until has left more. While others write, it then rests for as long as it
// has worked, so that they have the engine half of the time.
func (j *Janitor) sweepStep(ctx context.Context, space mvcc.SpaceID, until int64, pace *sweepPace) (more bool, err error) {
	select {
	case j.turn <- struct{}{}:
		defer func() { <-j.turn }()
	case <-ctx.Done():
		return false, ctx.Err()
	}
	began, g := j.clock(), j.acquire()
	var changes uint64
	for _, id := range mvcc.Spaces() {
		changes += g.machine.Space(id).Metrics().Changes
	}
	rows, busy := pace.next(began, changes)
	s := g.machine.Space(space)
	before := s.Swept()
	more, err = s.Sweep(g.machine.Engine(), cmp.Or(j.rows, rows))
	swept := s.Swept()
	g.release()
	if swept != before && space == mvcc.SpaceEtcd {
		j.log.Info("finished scheduled compaction", "compact-revision", swept) // etcd's words
	}
	if more && busy {
		sleep(ctx, min(j.clock().Sub(began), longestRest))
	}
	return more && (swept == 0 || swept < until), err
}

// sleep returns after d, or when ctx ends.
func sleep(ctx context.Context, d time.Duration) {
	if d > 0 {
		ctx, cancel := context.WithTimeout(ctx, d)
		defer cancel()
		<-ctx.Done()
	}
}
