package health

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/state"
)

// overdue is how late an incremental backup can be before the status reports it.
const overdue = 5 * time.Minute

// assessBackups adds the backup status to s. The caller has just refreshed the reports of the other
// members.
func (o *Monitor) assessBackups(ctx context.Context, s *admintypes.Status) {
	if o.Backups == nil || o.assessDrill(ctx, s) {
		return
	}
	b, err := o.Backups.Status(ctx, member.Self)
	if err != nil {
		o.Env.Log.Warn("failed to read the backup status", "error", err)
		return
	}
	s.Backups = b
	switch {
	case b.Schedule != nil:
		s.Needs = append(s.Needs, backupNeeds(b, o.Env.Now())...)
		s.Advice = append(s.Advice, backupAdvice(b.Progress)...)
		if m, ok := o.Core.Outdated(0); ok {
			s.Needs = append(s.Needs, outdatedNeed(m))
		}
	case b.Recovery.Code == "":
		s.Advice = append(s.Advice, admintypes.StatusNeed{
			What:   "this cluster has no backups and no backup recovery code",
			Remedy: "run `holdfast backup recovery create` once, then run `holdfast backup schedule TO`",
		})
	default:
		s.Advice = append(s.Advice, admintypes.StatusNeed{What: "this cluster has no backup schedule", Remedy: "run `holdfast backup schedule TO`"})
	}
}

// outdatedNeed returns the problem to report for a member that was downgraded after the backup
// schedule was set.
func outdatedNeed(m state.Member) admintypes.StatusNeed {
	return admintypes.StatusNeed{
		Reason: needBackupRelease,
		What:   fmt.Sprintf("%s runs an earlier release that does not take backups, so scheduled backups stop while it is the leader", m.Name),
		Remedy: fmt.Sprintf("upgrade that member to this release (%s)", member.Version),
	}
}

// backupAdvice reports gaps and abandoned histories in earlier backups. These conditions do not put
// current writes at risk.
func backupAdvice(p *backuptypes.Progress) (advice []admintypes.StatusNeed) {
	if p != nil && p.Gap != nil {
		advice = append(advice, admintypes.StatusNeed{
			What:   fmt.Sprintf("the backups have a gap: no point in time from %s until %s can be restored", p.Gap.From.Format(time.RFC3339), p.Gap.Until.Format(time.RFC3339)),
			Remedy: "run `holdfast backup list` to see what can be restored",
		})
	}
	if p != nil && p.Abandoned != nil {
		advice = append(advice, admintypes.StatusNeed{
			What:   fmt.Sprintf("backup history %s contains writes that this cluster does not have, because the cluster was started from an older copy of its data", p.Abandoned),
			Remedy: fmt.Sprintf("to recover those writes before the retention period expires, run: holdfast restore FROM --history %s --data-dir DIR", p.Abandoned),
		})
	}
	return advice
}

// backupNeeds reports scheduled backups that are late, failing or missing.
func backupNeeds(b *backuptypes.Status, now time.Time) (needs []admintypes.StatusNeed) {
	p := b.Progress
	if p == nil { // there is no leader, which is reported elsewhere
		return nil
	}
	limit := overdue + time.Duration(b.Schedule.Log)*time.Second
	if !p.Missing.IsZero() {
		needs = append(needs, admintypes.StatusNeed{
			Reason: needBackupMissing,
			What:   fmt.Sprintf("the backup taken at %s is missing from %s", p.Missing.UTC().Format("2006-01-02 15:04:05 UTC"), b.Schedule.To),
			Remedy: "check that the destination is mounted, that it is the same on every member, and that nothing else deletes files there. The cluster takes a new full backup automatically. " +
				"If the files were deleted on purpose, run `holdfast backup schedule TO` again",
		})
	}
	if !p.Broken.IsZero() {
		needs = append(needs, admintypes.StatusNeed{
			Reason: needBackupMissing,
			What:   fmt.Sprintf("the chain of backup files at %s is broken, so recent writes cannot be restored", b.Schedule.To),
			Remedy: "the leader is taking a new full backup. Run `holdfast backup list` to see what is missing, and find out what deleted or corrupted the files",
		})
	}
	late := !p.Covered.IsZero() && now.Sub(p.Covered) >= limit
	if !late && (p.Failed == "" || !p.Covered.IsZero() && now.Sub(p.Since) < limit) {
		return needs
	}
	what := "backups to " + b.Schedule.To + " are failing: " + cmp.Or(p.Failed, "they are falling behind")
	if late {
		what += fmt.Sprintf("; writes since %s are not backed up", p.Covered.UTC().Format("2006-01-02 15:04:05 UTC"))
	}
	return append(needs, admintypes.StatusNeed{Reason: needBackup, What: what, Remedy: "fix the backup destination, or choose another with `holdfast backup schedule TO`"})
}

// assessDrill reports whether the cluster is a drill, and notes that in s.
func (o *Monitor) assessDrill(ctx context.Context, s *admintypes.Status) bool {
	var err error
	if s.DrillOf, err = o.Backups.DrillOf(ctx); err != nil || s.DrillOf == "" {
		return false
	}
	s.Advice = append(s.Advice, admintypes.StatusNeed{
		What:   fmt.Sprintf("this cluster is a drill of cluster %s; it takes no scheduled backups and does not export its audit log", s.DrillOf),
		Remedy: "when the drill is over, stop its members and delete their data directories",
	})
	return true
}
