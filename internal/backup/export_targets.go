package backup

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
)

// This file describes everything that receives backups as credentials.

func (s *Service) additionBy(who policy.Principal) pkitypes.Addition {
	a := pkitypes.Addition{By: who.String(), Created: s.o.Now().UTC().Truncate(time.Second)}
	if c, ok := who.Certificate(); ok {
		a.Parent = c.Issuer + "/" + c.Serial
	}
	return a
}

// attribute sets s.Added. Whatever the previous schedule, which may be nil, already had keeps its
// record, even if that record is missing.
func (s *Schedule) attribute(previous *backuptypes.ScheduleView, now pkitypes.Addition) {
	previous = cmp.Or(previous, new(backuptypes.ScheduleView))
	s.Added = backuptypes.Additions{Destination: now, Recipients: map[string]pkitypes.Addition{}}
	if previous.To == s.To && (previous.Resolved == "" || previous.Resolved == s.Resolved) {
		s.Added.Destination = previous.Added.Destination
	}
	for _, r := range s.Recipients {
		if s.Added.Recipients[r] = now; slices.Contains(previous.Recipients, r) {
			s.Added.Recipients[r] = previous.Added.Recipients[r]
		}
	}
}

// recipientID identifies a recipient, whose key can have thousands of characters.
func recipientID(recipient string) string {
	sum := sha256.Sum256([]byte(recipient))
	return hex.EncodeToString(sum[:8])
}

// ExportTargets lists the recipients and the destination of the schedule, the recovery code and the
// standbys. The result includes every acknowledged change. ExportTargets checks no permission.
func (s *Service) ExportTargets(ctx context.Context) (list []pkitypes.Credential, err error) {
	var schedule Schedule
	scheduled, err := s.readJSON(ctx, caspace.ScheduleRow, false, &schedule)
	if err != nil {
		return nil, err
	}
	for _, r := range slices.Compact(slices.Sorted(slices.Values(schedule.Recipients))) {
		id := recipientID(r)
		list = append(list, schedule.Added.Recipients[r].ExportTarget(pkitypes.KindBackupRecipient, id, r,
			"run `holdfast credential revoke "+pkitypes.KindBackupRecipient+"/"+id+"`"))
	}
	if scheduled {
		list = append(list, schedule.Added.Destination.ExportTarget(pkitypes.KindBackupDestination, "schedule", cmp.Or(schedule.Resolved, schedule.To),
			"choose another destination with `holdfast backup schedule TO`"))
	}
	var code Recovery
	if exists, err := s.readJSON(ctx, caspace.RecoveryRow, true, &code); err != nil {
		return nil, err
	} else if exists {
		list = append(list, pkitypes.Addition{By: code.By, Created: code.Created}.ExportTarget(pkitypes.KindBackupCode, "current", code.Code,
			"replace it with `holdfast rotate backup --code-out FILE`"))
	}
	standbys, err := s.Standbys(ctx)
	for _, standby := range standbys {
		removal := "run `holdfast credential revoke " + shell.Quote(pkitypes.KindStandby+"/"+standby.Name) + "`"
		if s.o.Secrets == nil {
			removal = "remove its user or revoke its certificate, and run `holdfast standby forget " + shell.Quote(standby.Name) + "`"
		}
		c := pkitypes.Addition{By: standby.By, Parent: standby.Certificate, Created: standby.Since}.ExportTarget(pkitypes.KindStandby, standby.Name, standby.Name, removal)
		_, c.Serial, _ = strings.Cut(standby.Certificate, "/")
		c.LastUsed = standby.Seen
		list = append(list, c)
	}
	return list, err
}

// Credentials lists the credentials of a cluster that has no CA, which are only its export targets.
func (s *Service) Credentials(ctx context.Context, who policy.Principal, q pkitypes.CredentialQuery) (*pkitypes.CredentialPage, error) {
	if err := s.o.Core.Permit(who, s.needed(policy.BackupManage)); err != nil {
		return nil, err
	}
	kinds := []string{pkitypes.KindBackupRecipient, pkitypes.KindBackupDestination, pkitypes.KindBackupCode, pkitypes.KindStandby}
	if q.Kind != "" && !slices.Contains(kinds, q.Kind) || q.Shared || len(q.Admins) > 0 {
		return nil, pkitypes.ErrBadRequest.WithHint("without `holdfast server`, the credential kinds are: %s", strings.Join(kinds, ", "))
	}
	list, err := s.ExportTargets(ctx)
	page := &pkitypes.CredentialPage{Credentials: []pkitypes.Credential{}}
	for _, c := range list {
		if (q.Kind == "" || q.Kind == c.Kind) && q.MatchesCreator(&c) {
			page.Credentials = append(page.Credentials, c)
		}
	}
	return page, err
}

var errNoRecipient = fault.New(fault.NotFound, "the backup schedule has no such recipient").
	WithHint("see: holdfast credential list --kind " + pkitypes.KindBackupRecipient)

// RemoveRecipient removes one recipient from the schedule, unless no other key could decrypt the
// backups. id is its credential ID without the kind. overSocket is as in ScheduleRequest.
func (s *Service) RemoveRecipient(ctx context.Context, who policy.Principal, id string, overSocket bool) error {
	_, err := s.putSchedule(ctx, who, "", overSocket, false, func(have stored) (draft, error) {
		matches := func(r string) bool { return recipientID(r) == id }
		if have.view == nil || !slices.ContainsFunc(have.view.Recipients, matches) {
			return draft{}, errNoRecipient
		}
		d := draft{view: *have.view, settings: have.settings}
		d.view.Recipients = slices.DeleteFunc(slices.Clone(d.view.Recipients), matches)
		return d, nil
	})
	return err
}
