package health

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/server/member"
)

// overdue is how late an incremental backup can be before the status reports it.
const overdue = 5 * time.Minute

// checkBackups adds the backup status, unless the cluster is a drill.
func (m *Monitor) checkBackups(ctx context.Context, a *assessment) {
	var err error
	if a.DrillOf, err = m.Backups.DrillOf(ctx); a.failed(problem.BackupFails, "read the backup status", err) {
		return
	}
	if a.DrillOf != "" {
		a.Report(problem.Drill, fmt.Sprintf("this cluster is a drill of cluster %s; it takes no scheduled backups and does not export its audit log", a.DrillOf),
			"when the drill is over, stop its members and delete their data directories")
		return
	}
	b, err := m.Backups.Status(ctx, member.Self)
	if a.failed(problem.BackupFails, "read the backup status", err) {
		return
	}
	a.Backups = b
	a.assessLostWrites(b.Lost)
	switch id := b.Recovery.Pending; id {
	case "":
	case b.Recovery.Code:
		a.Report(problem.BackupCodePending, "the backup recovery code "+id+" was printed but not confirmed, and no other code opens new backups",
			"pass the saved code to `holdfast rotate backup --confirm - < FILE`\nif that code is lost, run `holdfast rotate backup --code-out - > FILE` now, and confirm the new code")
	default:
		a.Report(problem.BackupCodePending, "the backup recovery code "+id+" was printed but not confirmed, so it opens no backup",
			"keep the previous code, and pass the saved code to `holdfast rotate backup --confirm - < FILE`\nif that code is lost, repeat the rotation")
	}
	configured := m.checkConfiguredBackups(ctx, a)
	switch {
	case b.Schedule != nil:
		a.Needs = append(a.Needs, backupNeeds(b, a.now)...)
		a.assessEarlierBackups(b.Progress)
		a.assessRivals(b)
		a.assessDirectory(b)
		if old, ok := m.Core.Outdated(0); ok {
			a.Report(problem.BackupEarlierRelease, old.Name+" runs an earlier release that does not take backups, so scheduled backups stop while it is the leader",
				"upgrade that member to this release ("+member.Version+")")
		}
	case configured: // reported as a problem
	case b.Suspended != nil:
		resume := "`" + b.Suspended.Schedule.Command() + "`"
		if b.Recovery.Code == "" && len(b.Suspended.Schedule.Recipients) == 0 { // an etcd snapshot has no backup keys
			resume = "`holdfast backup recovery create` and then " + resume
		}
		a.Report(problem.BackupSuspended, "this cluster was restored, and has taken no scheduled backups since "+b.Suspended.Since.Format(time.RFC3339),
			"if it replaces the previous cluster, and that cluster has stopped, run "+resume+"\n"+
				"if it is a test or needs no backups, run `holdfast backup schedule none`")
	case b.Recovery.Code == "":
		a.Report(problem.NoBackupSchedule, "this cluster has no backups and no backup recovery code",
			"run `holdfast backup recovery create` once, then run `holdfast backup schedule TO`")
	default:
		a.Report(problem.NoBackupSchedule, "this cluster has no backup schedule", "run `holdfast backup schedule TO`")
	}
}

// checkConfiguredBackups compares the backups with the section cluster.backup, and reports whether
// that section has a destination.
func (m *Monitor) checkConfiguredBackups(ctx context.Context, a *assessment) bool {
	if !m.Config.Cluster.Listed() {
		return false
	}
	c, _ := m.Config.ReadCluster()
	kept, err := m.Backups.KeptCode(ctx)
	if !a.failed(problem.BackupFails, "read the backup status", err) && kept {
		a.Report(problem.BackupCodeUnused, "the recovery code that `holdfast init` printed does not open the backups, because this cluster already had backup keys",
			"keep the cluster's previous recovery code, or create a new code with `holdfast rotate backup`")
	}
	seeded, err := m.Backups.Seeded(ctx)
	a.failed(problem.BackupFails, "read the backup status", err)
	a.assessDestination(c.Backup, seeded)
	return c.Backup.To != ""
}

// assessDestination reports backups that empty members would not find. While the backups work,
// their recovery code also covers the loss of all KEKs, so no further code is recommended.
func (a *assessment) assessDestination(c config.ClusterBackup, seeded bool) {
	b, schedule := a.Backups, "run `holdfast backup schedule "+shell.Quote(c.To)+"`"
	same := func(to string) bool { return to != "" && strings.TrimRight(to, "/") == strings.TrimRight(c.To, "/") }
	switch _, err := backupfile.ParsePublicKey(c.PublicKey); {
	case c.PublicKey == "":
		return
	case err != nil:
		a.Report(problem.BackupDestinationDiffers, err.Error(), fault.From(err).Hint)
	case c.To != "" && backup.CheckConfigured(c.To) != nil: // the value may contain a password
		a.Report(problem.BackupDestinationDiffers, "cluster.backup.to is invalid", fault.From(backup.CheckConfigured(c.To)).Hint)
	case b.Schedule == nil && c.To != "" && !seeded: // a schedule could begin a rival history
		a.Report(problem.BackupDestinationDiffers, "cluster.backup.to is set, but this cluster has not begun its backups",
			"they begin once most listed hosts are members, unless the destination is unreadable or holds an earlier cluster's backups. Resolve the other problems, and then see the leader's log")
	case b.Suspended != nil && c.To != "":
		a.Report(problem.BackupSuspended, "this cluster was restored, and its backups resume only if no other cluster has written to cluster.backup.to since",
			"if this persists, stop the cluster that is not production. If this cluster is production, "+schedule)
	case b.Schedule == nil && c.To != "":
		a.Report(problem.BackupDestinationDiffers, "cluster.backup.to is set, but this cluster has no backup schedule", schedule+", or remove cluster.backup.to on every member")
	case b.Schedule != nil && c.To == "":
		a.Report(problem.BackupDestinationUnset, "cluster.backup.to is not set, so the members would start empty after losing all disks",
			"set it to "+cmp.Or(b.Schedule.Resolved, b.Schedule.To)+" on every member")
	case b.Schedule != nil && !same(b.Schedule.To) && !same(b.Schedule.Resolved):
		to := cmp.Or(b.Schedule.Resolved, b.Schedule.To)
		a.Report(problem.BackupDestinationDiffers, "backups go to "+to+", which is not cluster.backup.to, so the members would not find them after losing all disks",
			"if that destination is intended, set cluster.backup.to to "+to+" on every member\notherwise, "+schedule)
	}
	working := b.Schedule != nil && b.Progress != nil && b.Progress.Failed == "" && len(backupNeeds(b, a.now)) == 0
	if working && b.Recovery.Code != "" {
		a.Advice = slices.DeleteFunc(a.Advice, func(n admintypes.StatusNeed) bool { return n.Reason == problem.NoRecoveryCode.Reason })
	}
}

// assessRivals reports the other clusters that write to the backup destination. Both sides of a
// competition print the same remedy, so it must not assume that this cluster is production.
func (a *assessment) assessRivals(b *backuptypes.Status) {
	p := b.Progress
	if p == nil {
		return
	}
	const supersede = "run `holdfast backup schedule --supersede` against the cluster that is production"
	switch running := p.RunningRivals(); {
	case len(running) > 0:
		a.Report(problem.CopyRunning, "another cluster with this cluster's data accepts writes and uses the same backup destination: "+backuptypes.Describe(running),
			"stop the cluster that is not production, or give it its own backup destination. Then "+supersede)
	case len(p.Rivals) > 0:
		a.Report(problem.CopyStopped, "a restore must choose between this cluster's backups and those of a copy that has stopped writing: "+backuptypes.Describe(p.Rivals),
			"if this cluster was rolled back or forced, those backups may contain its lost writes, so "+admintypes.RepeatLostChanges+
				"\nto make one history the default again and let the others expire, "+supersede)
	}
	if len(p.Foreign) > 0 {
		a.Report(problem.BackupForeign, "the backup destination also holds the backups of another deployment, whose data this cluster does not have: "+backuptypes.Describe(p.Foreign),
			"if this cluster should have that data, restore those backups with their own recovery code (docs/cluster/restore-listed.md)")
	}
}

// assessLostWrites reports backups with writes that the cluster has lost. Revoked credentials may
// work again, so this is a problem until an admin has dealt with it.
func (a *assessment) assessLostWrites(lost []backuptypes.HistorySummary) {
	if len(lost) == 0 {
		return
	}
	from := "--cluster CLUSTER --history HISTORY"
	if len(lost) == 1 {
		from = fmt.Sprintf("--cluster %s --history %s", lost[0].Cluster, lost[0].History)
	}
	a.Report(problem.WritesLost, "revoked access may work again, because this cluster lacks writes that are in these backups: "+backuptypes.Describe(lost),
		"to keep this cluster, "+admintypes.RepeatLostChanges+". Then run `holdfast backup schedule --supersede`\n"+
			"to recover those writes before their backups expire, and discard this cluster's later data, stop it, run `holdfast restore FROM "+from+" --data-dir DIR`, and repeat this cluster's later revocations")
}

// assessEarlierBackups reports gaps and archived files in earlier backups. These conditions do not put
// current writes at risk.
func (a *assessment) assessEarlierBackups(p *backuptypes.Progress) {
	if p != nil && p.Gap != nil {
		a.Report(problem.BackupGap, fmt.Sprintf("the backups have a gap: no point in time from %s until %s can be restored", p.Gap.From.Format(time.RFC3339), p.Gap.Until.Format(time.RFC3339)),
			"run `holdfast backup list` to see what can be restored")
	}
	if p != nil && !p.Archived.IsZero() {
		a.Report(problem.BackupArchived, fmt.Sprintf("backup files until %s are in an archive storage class, so they cannot be restored at once, and may be kept after they expire", p.Archived.Format(time.RFC3339)),
			"change the bucket's lifecycle rule to archive files only after --keep plus --every")
	}
}

// backupNeeds reports scheduled backups that are late, failing or missing.
func backupNeeds(b *backuptypes.Status, now time.Time) (needs []admintypes.StatusNeed) {
	p := b.Progress
	if p == nil { // there is no leader, which is reported elsewhere
		return nil
	}
	limit := overdue + time.Duration(b.Schedule.Log)*time.Second
	if !p.Missing.IsZero() {
		needs = append(needs, admintypes.Need(problem.BackupMissing,
			fmt.Sprintf("the backup taken at %s is missing from %s", p.Missing.UTC().Format("2006-01-02 15:04:05 UTC"), b.Schedule.To),
			"check that the destination is mounted, that it is the same on every member, and that nothing else deletes files there; a new full backup follows automatically\n"+
				"if the files were deleted on purpose, run `holdfast backup schedule TO` again"))
	}
	if !p.Broken.IsZero() {
		needs = append(needs, admintypes.Need(problem.BackupMissing,
			fmt.Sprintf("the chain of backup files at %s is broken, so recent writes cannot be restored", b.Schedule.To),
			"the leader is taking a new full backup. Run `holdfast backup list` to see what is missing, and find out what deleted or corrupted the files"))
	}
	late := !p.Covered.IsZero() && now.Sub(p.Covered) >= limit
	if !late && (p.Failed == "" || !p.Covered.IsZero() && now.Sub(p.Since) < limit) {
		return needs
	}
	what := "backups to " + b.Schedule.To + " are failing: " + cmp.Or(p.Failed, "they are falling behind")
	if late {
		what += fmt.Sprintf("; writes since %s are not backed up", p.Covered.UTC().Format("2006-01-02 15:04:05 UTC"))
	}
	return append(needs, admintypes.Need(problem.BackupFails, what, "fix the backup destination, or choose another with `holdfast backup schedule TO`"))
}

// checkStandbys adds the standbys to the status, along with any failover to or from this cluster.
func (m *Monitor) checkStandbys(ctx context.Context, a *assessment) {
	if r := a.own.ReadOnly; r != nil {
		a.ReadOnly = &admintypes.StatusReadOnly{Since: time.UnixMilli(r.Since).UTC(), Successor: r.Successor}
		need := admintypes.Need(problem.ReadOnly, "the cluster has been read-only since "+a.ReadOnly.Since.Format(time.RFC3339), "run `holdfast read-only off`")
		if r.Successor != "" {
			need.What += ": another cluster has taken over at " + r.Successor
			need.Remedy = "point clients at that cluster and stop this cluster\nto fail back, run `holdfast standby run --replace` on the stopped members\nif the other cluster is lost, run `holdfast read-only off`"
		}
		a.Needs = append(a.Needs, need)
	}
	a.failed(problem.FormerCluster, "read the failover history", m.Succession.Assess(ctx, a.Status))
	var err error
	a.Standbys, err = m.Backups.Standbys(ctx)
	a.failed(problem.StandbyMissing, "read the standbys", err)
	for _, b := range a.Standbys {
		if admintypes.StandbyMissing(b, a.now) {
			a.Report(problem.StandbyMissing, "the standby "+b.Name+" has not followed this cluster since "+b.Seen.Format(time.RFC3339),
				"run `holdfast standby status` on its host to find the cause\nif the standby is permanently gone, run `holdfast standby forget "+b.Name+"`")
		}
	}
}
