package backup

import (
	"time"

	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/backupplan"
)

// Progress describes the progress of scheduled backups. Only the leader tracks it.
type Progress struct {
	State time.Time `json:"state"` // time of the newest full backup
	// Covered is the time up to which all writes are in an unbroken chain of files.
	Covered time.Time `json:"covered"`
	// Checked is when the whole chain was last verified to exist at the destination.
	Checked time.Time `json:"checked,omitzero"`
	// Base is the full backup that the chain starts with, and Index the newest entry in the chain.
	Base  string `json:"base,omitempty"`
	Index uint64 `json:"index,omitempty"`
	// Broken is the time at which a break in the backup chain was detected. The field is reset when
	// a new chain has been created.
	Broken time.Time `json:"broken,omitzero"`

	Failed string    `json:"failed,omitempty"`
	Since  time.Time `json:"since,omitzero"` // time of the first consecutive failure
	// Missing is the time of a full backup that has disappeared from the destination.
	Missing time.Time `json:"missing,omitzero"`
	// Gap is the newest part of the cluster's history that cannot be restored.
	Gap *backupplan.Gap `json:"gap,omitempty"`
	// Abandoned is a history at the destination with writes that the cluster does not have.
	Abandoned *backupfile.History `json:"abandoned,omitempty"`
}

// slowAfter is how long the destination may take to handle a small file before a failure is
// reported.
const slowAfter = time.Minute

// Progress returns the progress of scheduled backups. It returns the zero value unless this member
// is the leader.
func (s *Service) Progress() Progress {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.last
	if !s.pendingSince.IsZero() && s.o.Now().Sub(s.pendingSince) > slowAfter && p.Failed == "" {
		p.Failed, p.Since = "the backup destination is not responding", s.pendingSince.UTC().Truncate(time.Second)
	}
	return p
}

// updateProgress applies change to the progress while holding the lock.
func (s *Service) updateProgress(change func(*Progress)) {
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
	s.updateProgress(func(p *Progress) {
		if p.Failed == "" {
			p.Since = now.UTC().Truncate(time.Second)
		}
		if text := backupplan.Reason(err); text != p.Failed {
			s.o.Log.Error("scheduled backups are failing; retrying", "error", err)
			p.Failed = text
		}
	})
}
