package backup

import (
	"context"
	"errors"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/base/wait"
)

// A destination can stop responding, for example when an NFS server goes down or a firewall drops
// all traffic to a bucket. The schedule must still resume when the destination recovers, switch
// when an admin sets another destination, and stop when the member shuts down.

// errScheduleChanged means that the schedule was replaced or that this member is no longer the
// leader.
var errScheduleChanged = errors.New("the schedule has changed")

// scheduleContext returns a context for requests to the schedule's destination. The context is
// canceled when the schedule changes, when this member loses leadership, or when the destination
// has not responded for stuckAfter.
func (s *Service) scheduleContext(ctx context.Context, schedule *Schedule) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		for range wait.Every(ctx, time.Second) {
			if !s.isCurrent(ctx, schedule) {
				cancel(errScheduleChanged)
			} else if s.pendingFor() > stuckAfter {
				cancel(blobstore.ErrNoAnswer)
			}
		}
	}()
	return ctx, func() { cancel(nil) }
}

func (s *Service) isCurrent(ctx context.Context, schedule *Schedule) bool {
	if !s.o.Replica.Status().Self {
		return false
	}
	now, err := s.scheduled(ctx)
	return err != nil || now != nil && now.revision == schedule.revision
}

// pendingFor returns how long the current request to the destination has been pending.
func (s *Service) pendingFor() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.pendingSince.IsZero() {
		return 0
	}
	return s.o.Now().Sub(s.pendingSince)
}

// resetProgressFor resets the progress if it belongs to a different schedule, and reports whether
// it did so.
func (s *Service) resetProgressFor(schedule *Schedule) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.lastRevision == schedule.revision {
		return false
	}
	s.last, s.lastRevision = backuptypes.Progress{}, schedule.revision
	return true
}

// progressOf returns the progress of schedule, or the zero value if the schedule has not started.
func (s *Service) progressOf(schedule *Schedule) backuptypes.Progress {
	p := s.Progress()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.lastRevision != schedule.revision {
		return backuptypes.Progress{}
	}
	return p
}
