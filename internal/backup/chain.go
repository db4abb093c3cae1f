package backup

import (
	"context"
	"errors"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/state"
)

// chain tracks the sequence of backup files that the leader writes for a schedule. It is accessed
// only from RunDue.
type chain struct {
	schedule *Schedule
	term     uint64 // Raft term in which this member is the leader
	keys     uint32 // the backupfile.KeysTag of new files
	store    blobstore.Store

	history backuptypes.History // history of new files; 0 until the destination has been read
	begun   time.Time           // when this leader started that history; zero if it continues the history
	at      state.Position      // newest entry backed up; zero if a full backup must come first
	base    backupfile.Name     // newest full backup that the chain continues; zero if none
	tip     backupfile.Name     // most recently written or discovered file

	retryAt, nextLog time.Time
	checks           checks
	rotation         rotation
	rivals           rivals
	compared         map[backupfile.Name]comparison // see Service.compare

	full       *fullBackup // full backup in progress, or nil
	nextFull   time.Time   // earliest start of the next full backup
	fullFailed bool        // the last full backup failed
}

const (
	retryAfter     = 5 * time.Second // delay after a destination failure
	retryFullAfter = time.Minute     // delay after a failed full backup
	stuckAfter     = 10 * time.Minute
)

// RunDue performs the scheduled backup work that is due. It must be called from a single goroutine,
// about once per second.
func (s *Service) RunDue(ctx context.Context) {
	status := s.o.Replica.Status()
	if !status.Self {
		s.resetChain()
		return
	}
	schedule, err := s.scheduled(ctx)
	if err != nil || schedule == nil {
		s.resetChain()
		return
	}
	c := &s.chain
	now := s.o.Now()
	if s.resetProgressFor(schedule) {
		c.retryAt = time.Time{}
	}
	if waiting(now, c.retryAt, retryAfter) {
		return
	}
	s.setPendingSince(now)
	stepCtx, end := s.scheduleContext(ctx, schedule)
	err = s.prepare(stepCtx, schedule, status.Term)
	if err == nil {
		err = s.step(ctx, stepCtx, now)
	}
	if err != nil && stepCtx.Err() != nil {
		err = context.Cause(stepCtx)
	}
	end()
	s.setPendingSince(time.Time{})
	if err != nil && ctx.Err() == nil && !errors.Is(err, errScheduleChanged) {
		c.retryAt = s.o.Now().Add(retryAfter)
		s.recordFailure(err, now)
	}
}

// waiting reports whether deadline is still in the future. Deadlines are never set more than
// longest ahead, so a more distant deadline means that the clock was set back, and is ignored.
func waiting(now, deadline time.Time, longest time.Duration) bool {
	return now.Before(deadline) && deadline.Sub(now) <= longest
}

// resetChain resets the chain and its progress. It is called when there is no schedule or this
// member is not the leader.
func (s *Service) resetChain() {
	if s.chain.schedule == nil && s.chain.retryAt.IsZero() {
		return
	}
	s.cancelFull()
	s.chain.checks.cancelListing()
	s.chain = chain{}
	s.holdLog(0)
	s.mu.Lock()
	s.last, s.lastRevision = backuptypes.Progress{}, 0
	s.mu.Unlock()
}

// prepare reinitializes the chain if the schedule, the term or the recovery code has changed.
func (s *Service) prepare(ctx context.Context, schedule *Schedule, term uint64) error {
	code, err := s.recoveryCodeID(ctx)
	if err != nil {
		return err
	}
	c, keys := &s.chain, backupfile.KeysTag(code, schedule.Recipients)
	if c.schedule != nil && c.schedule.revision == schedule.revision && c.term == term && c.keys == keys {
		return nil
	}
	store, err := s.destination(ctx, schedule)
	if err != nil {
		return err
	}
	c.checks.cancelListing()
	if c.schedule != nil && c.schedule.To == schedule.To && c.term == term && c.keys == keys {
		// The destination is unchanged, so keep the chain and any full backup in progress.
		c.schedule, c.store, c.checks, c.nextLog, c.nextFull = schedule, store, checks{allCost: c.checks.allCost, chainCost: c.checks.chainCost, crowded: c.checks.crowded, suspect: c.checks.suspect}, time.Time{}, time.Time{}
		s.restartRotation() // The progress of the new schedule lacks the previous round.
		return nil
	}
	s.cancelFull()
	*c = chain{schedule: schedule, term: term, keys: keys, store: store, rivals: newRivals(), compared: map[backupfile.Name]comparison{}}
	s.updateProgress(func(p *backuptypes.Progress) { *p = backuptypes.Progress{Failed: p.Failed, Since: p.Since} })
	return nil
}

// step performs the work that is due now. stepCtx bounds the requests made by step itself, while
// ctx bounds a full backup and a large listing, which keep running after step returns.
func (s *Service) step(ctx, stepCtx context.Context, now time.Time) error {
	c := &s.chain
	s.finishFull(stepCtx, now)
	_ = s.recordLosses(stepCtx) // reportLosses has logged the first failure
	due := !waiting(now, c.nextLog, c.schedule.Log)
	if err := s.check(ctx, stepCtx, now, due); err != nil {
		return err
	}
	s.announce(stepCtx, now)
	s.reportRivals(now)
	// Use the absolute age, because the clock may have been wrong when the base was written.
	if c.full == nil && !waiting(now, c.nextFull, retryFullAfter) && now.Sub(c.base.Time).Abs() >= c.schedule.Every {
		s.startFull(ctx, stepCtx)
	}
	if !due || c.at.Index == 0 {
		return nil
	}
	complete, err := s.copyLog(stepCtx)
	if err != nil || !complete {
		return err
	}
	// Calls to RunDue are subject to jitter. Set the deadline slightly early so that the next
	// incremental backup is not delayed by a whole tick.
	c.nextLog = now.Add(c.schedule.Log - 100*time.Millisecond)
	s.updateProgress(func(p *backuptypes.Progress) {
		if c.base.Index != 0 {
			p.Covered, p.Base, p.Index, p.Broken = now.UTC(), c.base.String(), c.at.Index, time.Time{}
		}
		if !c.fullFailed && !c.checks.failed {
			p.Failed, p.Since = "", time.Time{}
		}
	})
	return nil
}

// destination opens the store of a schedule, with the schedule's credentials.
func (s *Service) destination(ctx context.Context, schedule *Schedule) (blobstore.Store, error) {
	getenv, err := s.environment(ctx)
	if err != nil {
		return nil, err
	}
	store, err := s.open(schedule.To, getenv)
	return blobstore.Existing(store), err
}

// environment returns the getenv function used to look up the schedule's credentials.
func (s *Service) environment(ctx context.Context) (func(string) string, error) {
	if s.o.Secrets == nil {
		return s.o.Getenv, nil
	}
	kv, err := s.space.Get(ctx, []byte(caspace.BackupCredentialsRow), true)
	if err != nil || kv == nil {
		return s.o.Getenv, err
	}
	settings, err := s.openSettings(kv)
	return settings.Over(s.o.Getenv), err
}
