package core

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/mvcc"
	"holdfast.dev/holdfast/internal/policy"
	"holdfast.dev/holdfast/internal/state"
	"holdfast.dev/holdfast/internal/storage"
)

const (
	// sweepRows is the default number of rows of the revision log that one step of a sweep looks at. The engine makes batches visible in their
	// order, so a write waits for the step that runs.
	sweepRows = 128
	// pausedSweepRows is the default if there is a pause after each step, as etcd has it.
	pausedSweepRows = 1000
	// longestRest bounds the rest after a step, whatever the clock says.
	longestRest = 10 * time.Millisecond
	// busyFor is how long after a write the next one is expected.
	busyFor = time.Second
)

// janitor deletes what compactions have made unreachable.
type janitor struct {
	*base
	rows    int                         // that one step of a sweep looks at
	pause   time.Duration               // between two steps, except in a defragmentation
	compare func(context.Context) error // compares hashes if it is time to
	wanted  atomic.Bool                 // a compaction left rows to delete

	turn      chan struct{} // held during a step and the rest after it
	applied   uint64        // the machine's applied index after the last step; with turn
	busyUntil time.Time     // others count as writing until then; with turn
}

func newJanitor(b *base, o *Options, compare func(context.Context) error) *janitor {
	j := &janitor{base: b, rows: o.SweepRows, pause: o.SweepPause, compare: compare, turn: make(chan struct{}, 1)}
	switch {
	case j.rows > 0:
	case j.pause > 0:
		j.rows = pausedSweepRows
	default:
		j.rows = sweepRows
	}
	return j
}

// sweepSoon is called when a compaction has left rows to delete.
func (j *janitor) sweepSoon() { j.wanted.Store(true) }

// Compact makes revisions below r.Revision unreadable and returns the space's revision. With physical it returns after the rows have
// been deleted.
func (j *janitor) Compact(ctx context.Context, who policy.Principal, r *state.Compact, physical bool) (int64, error) {
	if err := j.recordControl(who, r, ""); err != nil {
		return 0, err
	}
	res, err := call[*state.CompactResult](j.base, ctx, who, r)
	if err != nil {
		return 0, err
	}
	if physical {
		if err := j.sweepAll(ctx, r.Space, j.pause); err != nil {
			return 0, err
		}
	}
	return res.Revision, nil
}

// Defragment frees the disk space of deleted and compacted data. Reads and writes go on at the same time.
func (j *janitor) Defragment(ctx context.Context, who policy.Principal) error {
	if err := j.checkRunning(ctx); err != nil {
		return err
	}
	if err := j.control(who, policy.Defragment, ""); err != nil {
		return err
	}
	if err := j.commitAudit(who, policy.Defragment.String(), ""); err != nil {
		return err
	}
	for _, space := range mvcc.Spaces() {
		if err := j.sweepAll(ctx, space, 0); err != nil {
			return err
		}
	}
	for {
		retired, err := j.rewrite(ctx)
		if !retired || ctx.Err() != nil {
			return err
		}
	}
}

// rewrite compacts the tables of the current machine. If the machine is replaced, it ends early, because Install waits for it.
func (j *janitor) rewrite(ctx context.Context) (retired bool, err error) {
	g := j.acquire()
	defer g.release()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(g.current, cancel)()
	if err := g.machine.Engine().Flush(); err != nil {
		return false, err
	}
	// gofail: var defragBeforeCopy struct{}
	err = g.machine.Engine().Compact(ctx, storage.Span{Start: []byte{0}})
	return g.current.Err() != nil, err
}

// sweepAll deletes all rows of a space that compactions have made unreachable.
func (j *janitor) sweepAll(ctx context.Context, space mvcc.SpaceID, pause time.Duration) error {
	for {
		if err := j.checkRunning(ctx); err != nil {
			return err
		}
		more, err := j.sweepStep(ctx, space)
		if err != nil || !more {
			return err
		}
		sleep(ctx, pause)
	}
}

// sweepStep deletes some rows. While others write, it then rests for as long as it has worked, so that they have the engine half of the time.
// A row is deleted several times faster than it was written, so the sweep still keeps up.
func (j *janitor) sweepStep(ctx context.Context, space mvcc.SpaceID) (more bool, err error) {
	select {
	case j.turn <- struct{}{}:
		defer func() { <-j.turn }()
	case <-ctx.Done():
		return false, ctx.Err()
	}
	began, g := j.clock(), j.acquire()
	s := g.machine.Space(space)
	before := s.Swept()
	more, err = s.Sweep(g.machine.Engine(), j.rows)
	if swept := s.Swept(); swept != before && space == mvcc.SpaceEtcd {
		j.log.Info("finished scheduled compaction", "compact-revision", swept) // etcd's words
	}
	applied := g.machine.Applied()
	g.release()
	now := j.clock()
	if applied != j.applied {
		j.applied, j.busyUntil = applied, now.Add(busyFor)
	}
	if more && now.Before(j.busyUntil) {
		sleep(ctx, min(now.Sub(began), longestRest))
	}
	return more, err
}

// sleep returns after d, or when ctx ends.
func sleep(ctx context.Context, d time.Duration) {
	if d > 0 {
		ctx, cancel := context.WithTimeout(ctx, d)
		defer cancel()
		<-ctx.Done()
	}
}

// Housekeep runs until ctx ends and does the work that would block Tick for too long: it deletes compacted rows and, on the leader,
// compares hashes. The caller runs it in a goroutine.
func (j *janitor) Housekeep(ctx context.Context) error {
	j.wanted.Store(true) // an earlier run may have left rows
	for {
		tick := j.leadership.next()
		if err := j.housekeep(ctx); err != nil && ctx.Err() == nil && !errors.Is(err, ErrStopped) {
			j.log.Error("housekeeping failed", "error", err)
		}
		select {
		case <-tick:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (j *janitor) housekeep(ctx context.Context) error {
	if j.wanted.Swap(false) {
		for _, space := range mvcc.Spaces() {
			if err := j.sweepAll(ctx, space, j.pause); err != nil {
				j.wanted.Store(true)
				return err
			}
		}
	}
	return j.compare(ctx)
}
