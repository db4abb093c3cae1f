package backup

import (
	"context"
	"time"

	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/base/wait"
)

// listing is a large listing that runs concurrently with the incremental backups. Its result is
// compared with the chain as it was when the listing began.
type listing struct {
	all   bool // it covers the whole destination, not only the chain
	began time.Time
	base  backupfile.Name
	index uint64
	pass  pass // complete once done is closed

	cancel context.CancelFunc
	done   chan struct{}
	plan   *backupplan.Plan // valid once done is closed
	err    error
}

// startListing starts to list either all files, or the chain with the pass p, unless another listing
// is running or has failed recently.
func (s *Service) startListing(ctx context.Context, now time.Time, all bool, p pass) {
	c, k := &s.chain, &s.chain.checks
	if k.running != nil || waiting(now, k.retryAt, retryFullAfter) {
		return
	}
	ctx, cancel := context.WithTimeoutCause(ctx, stuckAfter, blobstore.ErrNoAnswer)
	l := &listing{all: all, began: now, base: c.base, index: c.at.Index, pass: p, cancel: cancel, done: make(chan struct{})}
	store, unusable := c.store, c.rotation.unusable
	k.running = l
	c.rotation.begin(p)
	s.background.Go(func() {
		defer close(l.done)
		defer cancel()
		if all {
			l.plan, l.err = s.readAll(ctx, store, unusable)
		} else {
			l.plan, l.err = s.readChain(ctx, store, l.base, l.index, &l.pass)
		}
	})
}

func (k *checks) cancelListing() {
	if k.running != nil {
		k.running.cancel()
		k.running = nil
	}
}

// finishListing records the result of a listing that has finished. It returns false if that listing
// does not show the chain intact.
func (s *Service) finishListing(ctx context.Context, now time.Time) (intact bool, err error) {
	c, k, l := &s.chain, &s.chain.checks, s.chain.checks.running
	if l == nil || l.base == c.base && !wait.Closed(l.done) {
		return true, nil
	}
	defer k.cancelListing()
	if l.base == c.base && l.err == nil && l.all {
		s.surveyRivals(l.plan, l.began)
	}
	if l.base == c.base {
		if err := s.finishPass(l.pass); err != nil {
			return false, err
		}
	}
	switch {
	case l.base != c.base: // the listing may lack the current full backup
		return true, nil
	case l.err != nil:
		k.failed, k.retryAt = true, now.Add(retryFullAfter)
		if k.allCost > 0 && k.allCost < listPage {
			k.retryAt = now.Add(retryAfter) // The listing is known to be cheap.
		}
		s.recordFailure(l.err, now)
		return true, nil
	case l.base.Index != 0 && !s.confirmChain(l.plan, l.index, l.began):
		return false, nil
	case !l.all:
		k.failed = false
		return true, nil
	}
	if err := s.reportMissing(ctx, l.plan); err != nil {
		return false, err
	}
	s.hear(l.plan.Notes, now)
	return true, s.confirmAll(ctx, l.plan, l.began)
}
