package backup

import (
	"context"
	"errors"
	"time"

	"holdfast.dev/holdfast/internal/backup/blobstore"
)

// A place may stop to answer: a server of NFS that is gone, a bucket behind a firewall that drops everything. Then the schedule has to go on
// when it answers again, to change when somebody names another place, and to end with the member.

// errOutdated means that another schedule is in force, or that another member carries it out.
var errOutdated = errors.New("the schedule has changed")

// whileInForce returns a context for asking the place of a schedule. It ends when the schedule changes, when this member does not lead any
// more, or when the place has not answered for stuckAfter.
func (s *Service) whileInForce(ctx context.Context, schedule *Schedule) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		tick := time.NewTicker(time.Second)
		defer tick.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case <-tick.C:
			}
			if !s.inForce(ctx, schedule) {
				cancel(errOutdated)
			} else if s.silent() > stuckAfter {
				cancel(blobstore.ErrNoAnswer)
			}
		}
	}()
	return ctx, func() { cancel(nil) }
}

func (s *Service) inForce(ctx context.Context, schedule *Schedule) bool {
	if !s.o.Replica.Status().Self {
		return false
	}
	now, err := s.Scheduled(ctx)
	return err != nil || now != nil && now.revision == schedule.revision
}

// silent returns for how long the place has not answered.
func (s *Service) silent() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.asked.IsZero() {
		return 0
	}
	return s.o.Now().Sub(s.asked)
}

// turnTo forgets how far the backups of another schedule had come. It reports whether it did.
func (s *Service) turnTo(schedule *Schedule) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.lastOf == schedule.revision {
		return false
	}
	s.last, s.lastOf = Progress{}, schedule.revision
	return true
}

// progressOf returns how far a schedule has come; zero if it has not begun.
func (s *Service) progressOf(schedule *Schedule) Progress {
	p := s.Progress()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.lastOf != schedule.revision {
		return Progress{}
	}
	return p
}
