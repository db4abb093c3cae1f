package backuptypes

import (
	"fmt"
	"slices"
	"time"
)

// Standby is the cluster's record of a standby.
type Standby struct {
	Name        string    `json:"name"`
	Since       time.Time `json:"since"`                 // when it first connected
	Seen        time.Time `json:"seen"`                  // when it was last seen, updated every minute
	By          string    `json:"by"`                    // certificate or user that it authenticates as
	Certificate string    `json:"certificate,omitempty"` // ISSUER/SERIAL
	Public      []string  `json:"public,omitempty"`      // see FollowRequest
}

// Checked is a Status that has been compared with the files at the destination.
type Checked struct {
	Status
	// Problems is empty if the cluster's recent writes can be restored.
	Problems []string `json:"problems"`
}

// Progress describes the progress of scheduled backups. Only the leader tracks it.
type Progress struct {
	State time.Time `json:"state"` // time of the newest full backup
	// Covered is the time up to which all writes are in an unbroken chain of files.
	Covered time.Time `json:"covered"`
	// Checked is when the whole chain was last verified to exist at the destination.
	Checked time.Time `json:"checked,omitzero"`
	// Opened is when the leader began the latest round in which it has opened every file of the chain.
	// It is omitted until the first round has ended. A file that has become unreadable since then may
	// still count as covered.
	Opened time.Time `json:"opened,omitzero"`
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
	Gap *Gap `json:"gap,omitempty"`
	// Archived is the time of the newest file within the retention period that cannot be read
	// because of its storage class.
	Archived time.Time `json:"archived,omitzero"`
	// Undecided means that a related cluster, which may have stopped since, has run beside this cluster,
	// and that no admin has chosen between them.
	Undecided bool `json:"undecided,omitempty"`
	// Abandoned is a history at the destination with writes that the cluster does not have.
	Abandoned *History `json:"abandoned,omitempty"`
	// Unrecorded lists the histories with lost writes that the leader has found but not yet stored.
	Unrecorded []HistorySummary `json:"unrecorded,omitempty"`
	// Rivals are the histories that a copy or a relative of the cluster writes beside its own.
	Rivals []Rival `json:"rivals,omitempty"`
	// Foreign are the newest histories of other deployments at the destination.
	Foreign []HistorySummary `json:"foreign,omitempty"`
}

// Rival is a history that competes with the cluster's own history.
type Rival struct {
	HistorySummary
	Running bool `json:"running"` // its writer has answered recently
}

// HasChain reports whether there is a full backup that the current writes continue.
func (p *Progress) HasChain() bool { return p.Base != "" && !p.Covered.IsZero() }

// RunningRivals returns the rivals whose writers are running.
func (p *Progress) RunningRivals() []Rival {
	return slices.DeleteFunc(slices.Clone(p.Rivals), func(r Rival) bool { return !r.Running })
}

// RecoveryStatus describes the recovery code and the key that signs backups. It contains no
// secrets.
type RecoveryStatus struct {
	Code    string    `json:"code,omitempty"` // ID of the recovery code; empty if there is none
	Created time.Time `json:"created,omitzero"`
	By      string    `json:"by,omitempty"`
	Signer  string    `json:"signer,omitempty"`  // empty until the first backup
	RootKey string    `json:"rootKey,omitempty"` // RootKeyKept or RootKeyMissing; empty if the cluster has no root CA
	// RootKeyCode is the ID of the previous recovery code that still opens a missing root key.
	RootKeyCode string `json:"rootKeyCode,omitempty"`
	// Pending is the ID of a recovery code that was printed but not confirmed. It is not active unless it equals Code.
	Pending string `json:"pending,omitempty"`
}

// PendingCode names a recovery code that waits for its confirmation.
type PendingCode struct {
	ID string `json:"id"`
}

// Values of RecoveryStatus.RootKey.
const (
	RootKeyKept    = "kept"    // every backup includes the root CA key
	RootKeyMissing = "missing" // the member that holds the key has not run since the recovery code was created
)

// Status is the backup status of a cluster.
type Status struct {
	Cluster  string         `json:"cluster,omitempty"`
	Recovery RecoveryStatus `json:"recovery"`
	Schedule *ScheduleView  `json:"schedule,omitempty"`
	Progress *Progress      `json:"progress,omitempty"` // set only if there is a schedule and a leader
	// Lost lists the histories with writes that the cluster lacks, until an admin accepts that loss.
	Lost []HistorySummary `json:"lost,omitempty"`
	// Suspended is set from a restore until an admin sets or removes the schedule.
	Suspended *Suspended `json:"suspended,omitempty"`
}

// KnownProblems returns the problems that need no look at the destination. Checked.Problems begins
// with them.
func (s *Status) KnownProblems() (problems []string) {
	p := s.Progress
	switch {
	case s.Schedule == nil:
		return []string{"the cluster has no backup schedule: create one with `holdfast backup schedule TO`"}
	case p == nil:
		return []string{"no leader is reporting the progress of the schedule: run `holdfast status`"}
	}

	add := func(format string, args ...any) { problems = append(problems, fmt.Sprintf(format, args...)) }
	if p.Failed != "" {
		add("backups have been failing since %s: %s", p.Since.Format(time.RFC3339), p.Failed)
	}
	if !p.Missing.IsZero() {
		add("the full backup taken at %s has disappeared from the destination. Mount the destination on every member, "+
			"or acknowledge the loss with `holdfast backup schedule TO`", p.Missing.UTC().Format(time.RFC3339))
	}
	if running := p.RunningRivals(); len(running) > 0 {
		add("another cluster with this cluster's data writes to the same destination (%s): run `holdfast status`", Describe(running))
	}
	if !p.HasChain() {
		add("there is no complete full backup for the current writes yet")
	}
	return problems
}

// Suspended describes the schedule that a restore has suspended.
type Suspended struct {
	Schedule ScheduleView `json:"schedule"` // the last schedule of the previous cluster
	Since    time.Time    `json:"since"`    // the time of the restore
}

// SealedRootKey is the copy of the root CA key that backups include. Only the recovery code decrypts it.
type SealedRootKey struct {
	Recovery []byte `json:"recovery"` // the row backup/recovery
	Key      []byte `json:"key"`      // the row backup/root-key
}
