package backup

import (
	"context"
	"crypto/ed25519"
	"fmt"
	"time"

	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/security/policy"
)

// RecoveryStatus describes the recovery code and the key that signs backups. It contains no
// secrets.
type RecoveryStatus struct {
	Code    string    `json:"code,omitempty"` // ID of the recovery code; empty if there is none
	Created time.Time `json:"created,omitzero"`
	By      string    `json:"by,omitempty"`
	Signer  string    `json:"signer,omitempty"`  // empty until the first backup
	RootKey string    `json:"rootKey,omitempty"` // RootKeyKept or RootKeyMissing; empty if the cluster has no root CA
}

// Values of RecoveryStatus.RootKey.
const (
	RootKeyKept    = "kept"    // every backup includes the root CA key
	RootKeyMissing = "missing" // the member that holds the key has not run since the recovery code was created
)

// Recovery returns the status of the recovery code.
func (s *Service) Recovery(ctx context.Context, who policy.Principal) (RecoveryStatus, error) {
	if err := s.o.Core.Permit(who, policy.StatusRead); err != nil {
		return RecoveryStatus{}, err
	}
	return s.recoveryStatus(ctx)
}

func (s *Service) recoveryStatus(ctx context.Context) (RecoveryStatus, error) {
	var out RecoveryStatus
	var have Recovery
	ok, err := s.readJSON(ctx, RecoveryRow, true, &have)
	if err != nil || !ok {
		return out, err
	}
	out.Code, out.Created, out.By = have.Code, have.Created, have.By
	var root rootKey
	if _, err := s.readJSON(ctx, RootKeyRow, true, &root); err != nil {
		return out, err
	}
	if out.RootKey = RootKeyKept; s.o.Secrets == nil {
		out.RootKey = ""
	} else if root.Code != have.Code {
		out.RootKey = RootKeyMissing
	}
	signer, err := s.signer(ctx, true)
	if err != nil {
		return out, err
	}
	public, _ := signer.Public().(ed25519.PublicKey)
	out.Signer = backupfile.SignerText(public)
	return out, nil
}

// Status is the backup status of a cluster.
type Status struct {
	Cluster  string         `json:"cluster,omitempty"`
	Recovery RecoveryStatus `json:"recovery"`
	Schedule *ScheduleView  `json:"schedule,omitempty"`
	Progress *Progress      `json:"progress,omitempty"` // set only if there is a schedule and a leader
}

// ScheduleView is the API representation of a Schedule. Durations are in seconds.
type ScheduleView struct {
	To         string    `json:"to"`
	Every      int64     `json:"every"`
	Log        int64     `json:"log"`
	Keep       int64     `json:"keep"`
	Recipients []string  `json:"recipients,omitempty"`
	By         string    `json:"by"`
	Created    time.Time `json:"created"`
	Resolved   string    `json:"resolved,omitempty"` // see Schedule
	Added      Additions `json:"added,omitzero"`
}

// Status returns the backup status as seen by this member.
func (s *Service) Status(ctx context.Context, who policy.Principal) (*Status, error) {
	if err := s.o.Core.Permit(who, policy.StatusRead); err != nil {
		return nil, err
	}
	recovery, err := s.recoveryStatus(ctx)
	if err != nil {
		return nil, err
	}
	out := &Status{Cluster: fmt.Sprintf("%016x", s.o.Cluster), Recovery: recovery}
	schedule, err := s.Scheduled(ctx)
	if err != nil || schedule == nil {
		return out, err
	}
	out.Schedule = schedule.view()
	if s.o.Replica.Status().Self {
		p := s.progressOf(schedule)
		out.Progress = &p
	} else {
		out.Progress = s.o.Reported()
	}
	return out, nil
}
