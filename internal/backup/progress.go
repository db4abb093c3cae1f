package backup

import (
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupplan"
)

// slowAfter is how long the destination may take to handle a small file before a failure is
// reported.
const slowAfter = time.Minute

// Progress returns the progress of scheduled backups. It returns the zero value unless this member
// is the leader.
func (s *Service) Progress() backuptypes.Progress {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.last
	if !s.pendingSince.IsZero() && s.o.Now().Sub(s.pendingSince) > slowAfter && p.Failed == "" {
		p.Failed, p.Since = "the backup destination is not responding", s.pendingSince.UTC().Truncate(time.Second)
	}
	return p
}

// updateProgress applies change to the progress while holding the lock.
func (s *Service) updateProgress(change func(*backuptypes.Progress)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change(&s.last)
}

// setPendingSince records the start time of a request to the destination. The zero time means that
// no request is pending.
func (s *Service) setPendingSince(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pendingSince = now
}

// recordFailure records a failure of the schedule, and logs it unless it is identical to the
// previous failure.
func (s *Service) recordFailure(err error, now time.Time) {
	s.updateProgress(func(p *backuptypes.Progress) {
		if p.Failed == "" {
			p.Since = now.UTC().Truncate(time.Second)
		}
		if text := backupplan.Reason(err); text != p.Failed {
			s.o.Log.Error("scheduled backups are failing; retrying", "error", err)
			p.Failed = text
		}
	})
}
