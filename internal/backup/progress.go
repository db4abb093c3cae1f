package backup

import (
	"time"

	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/backupplan"
)

// Progress says what the schedule has achieved. Only the leader knows it.
type Progress struct {
	State time.Time `json:"state"` // of the newest full backup
	// Covered is the time up to which all writes are in an unbroken chain of files.
	Covered time.Time `json:"covered"`
	// Checked is when the whole chain was last found at the destination.
	Checked time.Time `json:"checked,omitzero"`
	// Base is the full backup that the chain starts with, and Index the newest entry in the chain.
	Base  string `json:"base,omitempty"`
	Index uint64 `json:"index,omitempty"`
	// Broken is when the chain was found broken. It is zero again once there is a new chain.
	Broken time.Time `json:"broken,omitzero"`

	Failed string    `json:"failed,omitempty"`
	Since  time.Time `json:"since,omitzero"` // of the first failure in a row
	// Missing is the time of a full backup that has disappeared from the destination.
	Missing time.Time `json:"missing,omitzero"`
	// Gap is the newest part of the cluster's history that cannot be restored.
	Gap *backupplan.Gap `json:"gap,omitempty"`
	// Abandoned is a history at the destination with writes that the cluster does not have.
	Abandoned *backupfile.History `json:"abandoned,omitempty"`
}

// slowAfter is how long a destination may take for a small file before that counts as a failure.
const slowAfter = time.Minute

// Progress returns what the schedule has achieved. It is zero on a member that does not lead.
func (s *Service) Progress() Progress {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.last
	if !s.asked.IsZero() && s.o.Now().Sub(s.asked) > slowAfter && p.Failed == "" {
		p.Failed, p.Since = "the place does not answer", s.asked.UTC().Truncate(time.Second)
	}
	return p
}

// report changes the progress.
func (s *Service) report(change func(*Progress)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change(&s.last)
}

// asks notes when a request to the destination began. The zero time means that it has ended.
func (s *Service) asks(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.asked = now
}

// failed records a failure of the schedule, and logs it unless it repeats the previous one.
func (s *Service) failed(err error, now time.Time) {
	s.report(func(p *Progress) {
		if p.Failed == "" {
			p.Since = now.UTC().Truncate(time.Second)
		}
		if text := backupplan.Reason(err); text != p.Failed {
			s.o.Log.Error("scheduled backups are failing; retrying", "error", err)
			p.Failed = text
		}
	})
}
