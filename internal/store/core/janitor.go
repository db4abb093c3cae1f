package core

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/base/diskspace"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Janitor is the part of Core that compacts spaces and deletes compacted data; callers reach it as
// Core.Janitor.
type Janitor struct {
	*base
	rows         int                         // rows per sweep step; 0 adapts to the write rate
	pause        time.Duration               // pause between steps, except during defragmentation
	compare      func(context.Context) error // compares hashes if a comparison is due
	diskFull     func() bool                 // reports whether a sweep must be followed by a defragmentation
	sweepPending atomic.Bool                 // a compaction left rows to delete
	stepSem      chan struct{}               // held during a step and the pause that follows it
	wake         chan struct{}               // signaled by Tick if Housekeep may have work
}

func newJanitor(b *base, o *Options, compare func(context.Context) error, diskFull func() bool) *Janitor {
	j := &Janitor{base: b, rows: max(o.SweepRows, 0), pause: o.SweepPause, compare: compare, diskFull: diskFull, stepSem: make(chan struct{}, 1), wake: make(chan struct{}, 1)}
	if j.rows == 0 && j.pause > 0 {
		j.rows = pausedSweepRows
	}
	return j
}

// sweepSoon schedules a sweep after a compaction has left rows to delete.
func (j *Janitor) sweepSoon() {
	j.sweepPending.Store(true)
	j.activity.note()
}

// Compact makes revisions below r.Revision unreadable and returns the space's current revision. If
// physical is set, it waits until the compacted rows have been deleted.
func (j *Janitor) Compact(ctx context.Context, who policy.Principal, r *state.Compact, physical bool) (int64, error) {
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

// Defragment frees the disk space used by deleted and compacted data. It does not block reads or
// writes.
func (j *Janitor) Defragment(ctx context.Context, who policy.Principal) error {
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

// rewrite compacts the storage tables of the current state machine. If the state machine is
// replaced, rewrite returns early to avoid blocking Install.
func (j *Janitor) rewrite(ctx context.Context) (retired bool, err error) {
	g := j.acquire()
	defer g.release()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(g.current, cancel)()
	// gofail: var defragBeforeCopy struct{}
	err = g.machine.Engine().Compact(ctx, storage.Span{Start: []byte{0}})
	return g.current.Err() != nil, err
}

// Housekeep runs until ctx is done and performs the work that would block Tick for too long: it
// deletes compacted rows and, on the leader, compares hashes. The caller runs it in a goroutine.
func (j *Janitor) Housekeep(ctx context.Context) error {
	j.sweepPending.Store(true) // rows may be left over from before a restart
	for {
		if err := j.housekeep(ctx); err != nil && ctx.Err() == nil && !errors.Is(err, ErrStopped) && !errors.Is(err, diskspace.ErrFull) { // the engine logs a lack of space
			j.log.Error("housekeeping failed", "error", err)
		}
		select {
		case <-j.wake:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (j *Janitor) housekeep(ctx context.Context) error {
	if j.sweepPending.Swap(false) {
		for _, space := range mvcc.Spaces() {
			if err := j.sweepAll(ctx, space, j.pause); err != nil {
				j.sweepPending.Store(true)
				return err
			}
		}
		if j.diskFull() { // the engine frees space as writes arrive, but the alarm rejects writes
			if _, err := j.rewrite(ctx); err != nil {
				return err
			}
		}
	}
	return j.compare(ctx)
}
