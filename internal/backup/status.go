package backup

import (
	"context"
	"crypto/ed25519"
	"fmt"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
)

// Recovery returns the status of the recovery code.
func (s *Service) Recovery(ctx context.Context, who policy.Principal) (backuptypes.RecoveryStatus, error) {
	if err := s.o.Core.Permit(who, policy.StatusRead); err != nil {
		return backuptypes.RecoveryStatus{}, err
	}
	return s.recoveryStatus(ctx)
}

func (s *Service) recoveryStatus(ctx context.Context) (backuptypes.RecoveryStatus, error) {
	var out backuptypes.RecoveryStatus
	var have Recovery
	var pending pendingCode
	if _, err := s.readJSON(ctx, caspace.PendingCodeRow, true, &pending); err != nil {
		return out, err
	}
	ok, err := s.readJSON(ctx, caspace.RecoveryRow, true, &have)
	if pending.Replaces == have.Code {
		out.Pending = pending.ID
	}
	if err != nil || !ok {
		return out, err
	}
	out.Code, out.Created, out.By = have.Code, have.Created, have.By
	var root rootKey
	if _, err := s.readJSON(ctx, caspace.BackupRootKeyRow, true, &root); err != nil {
		return out, err
	}
	if out.RootKey = backuptypes.RootKeyKept; s.o.Secrets == nil {
		out.RootKey = ""
	} else if root.Code != have.Code {
		if out.RootKey = backuptypes.RootKeyMissing; root.Recovery != nil {
			out.RootKeyCode = root.Code
		}
	}
	signer, err := s.signer(ctx, true)
	if err != nil {
		return out, err
	}
	public, _ := signer.Public().(ed25519.PublicKey)
	out.Signer = backupfile.SignerText(public)
	return out, nil
}

// Status returns the backup status as seen by this member.
func (s *Service) Status(ctx context.Context, who policy.Principal) (*backuptypes.Status, error) {
	if err := s.o.Core.Permit(who, policy.StatusRead); err != nil {
		return nil, err
	}
	recovery, err := s.recoveryStatus(ctx)
	if err != nil {
		return nil, err
	}
	out := &backuptypes.Status{Cluster: fmt.Sprintf("%016x", s.o.Cluster), Recovery: recovery}
	schedule, err := s.scheduled(ctx)
	if err != nil {
		return out, err
	}
	if schedule != nil {
		out.Schedule = schedule.view()
		if s.o.Replica.Status().Self {
			out.Progress = new(s.progressOf(schedule))
		} else {
			out.Progress = s.o.Reported()
		}
	} else {
		suspension, err := s.Suspension(ctx)
		if err != nil {
			return out, err
		}
		out.Suspended = suspension.view()
	}
	// The row is read last, because the leader moves each loss from its progress to the row.
	var lost losses
	_, err = s.readJSON(ctx, caspace.LostWritesRow, true, &lost)
	if out.Lost = lost.Pending; out.Progress != nil {
		out.Lost = append(out.Lost, lost.unlisted(out.Progress.Unrecorded)...)
	}
	return out, err
}
