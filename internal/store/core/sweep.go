package core

import (
	"cmp"
	"context"
	"time"

	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

const (
	// Bounds on the number of revision log rows per sweep step. The engine makes batches visible in
	// order, so a write has to wait for the step in progress.
	minSweepRows = 128
	maxSweepRows = 64 << 10
	// pausedSweepRows is the default step size if a pause is configured, as in etcd.
	pausedSweepRows = 1000

	maxSweepPause = 10 * time.Millisecond // maximum pause after a step, however long the step took
	busyWindow    = time.Second           // how long the store counts as busy after a write
)

// sweepPace sizes the steps of a sweep according to the concurrent write rate. The zero value
// starts a new sweep.
type sweepPace struct {
	begun     bool
	changes   uint64 // total changes in all spaces at the last step
	busyUntil time.Time
}

// next returns the number of rows for the next step and reports whether there are concurrent
// writes. Each change leaves one row for a later sweep. A step covers two rows per change since the
// last step, so that the sweep keeps up with writes regardless of how often it runs.
func (p *sweepPace) next(now time.Time, changes uint64) (rows int, busy bool) {
	var newChanges uint64
	if p.begun && changes > p.changes { // the count restarts at 0 when the state machine is replaced
		newChanges, p.busyUntil = changes-p.changes, now.Add(busyWindow)
	}
	p.begun, p.changes = true, changes
	return int(min(max(2*newChanges, minSweepRows), maxSweepRows)), now.Before(p.busyUntil)
}

// sweepAll deletes all rows of a space that past compactions have made unreachable.
func (j *Janitor) sweepAll(ctx context.Context, space mvcc.SpaceID, pause time.Duration) error {
	g := j.acquire()
	until := g.machine.Space(space).CompactRevision()
	g.release()
	for pace := new(sweepPace); ; wait.For(ctx, pause) {
		if err := j.checkRunning(ctx); err != nil {
			return err
		}
		if more, err := j.sweepStep(ctx, space, until, pace); err != nil || !more {
			return err
		}
	}
}

// sweepStep deletes a batch of rows and reports whether more rows remain from the compaction at
// revision until. Under concurrent writes, each step is followed by a pause of equal duration, so
// that the engine is available to writers half of the time.
func (j *Janitor) sweepStep(ctx context.Context, space mvcc.SpaceID, until int64, pace *sweepPace) (more bool, err error) {
	select {
	case j.stepSem <- struct{}{}:
		defer func() { <-j.stepSem }()
	case <-ctx.Done():
		return false, ctx.Err()
	}
	began, g := j.clock(), j.acquire()
	if err := g.machine.Engine().Full(); err != nil {
		g.release()
		return false, err
	}
	var changes uint64
	for _, id := range mvcc.Spaces() {
		changes += g.machine.Space(id).Metrics().Changes
	}
	rows, busy := pace.next(began, changes)
	s := g.machine.Space(space)
	before := s.Swept()
	more, err = s.Sweep(g.machine.Engine(), cmp.Or(j.rows, rows))
	swept := s.Swept()
	if err == nil && swept != before && space == mvcc.SpaceCA {
		// The engine has no write-ahead log, so the stored state of a quiet member would otherwise
		// keep superseded keys indefinitely.
		err = g.machine.Engine().Flush()
	}
	g.release()
	if swept != before && space == mvcc.SpaceEtcd {
		j.log.Info("finished scheduled compaction", "compact-revision", swept) // same message as etcd
	}
	if more && busy {
		wait.For(ctx, min(j.clock().Sub(began), maxSweepPause))
	}
	return more && (swept == 0 || swept < until), err
}
