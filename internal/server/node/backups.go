package node

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
)

// newBackups connects the backup service to core and to the Raft log, which is opened later.
func (n *Node) newBackups(a authority.Options) *backup.Service {
	o := backup.Options{
		Core: n.core, Replica: replicaLog{func() *replica.Replica { return n.replica }}, System: system, Cluster: n.disk.store.Cluster(), Mode: string(n.config.Mode), Token: n.disk.info.Token,
		Release: Version, DataDir: n.config.DataDir, Now: n.env.Now, Getenv: os.Getenv, Log: n.log,
		Reported: func() *backuptypes.Progress { return n.reports.backups() },
		AuthHint: "use a client certificate, or enable authentication (`holdfast ctl auth enable`) and pass --user",
	}
	if n.config.Mode == config.ModeConsul {
		o.AuthHint = "use a client certificate (tls.https with verify_incoming), or a unix socket of a server's HTTP API (addresses.http) with --endpoints unix:///PATH"
	}
	if n.pki != nil {
		o.Secrets, o.Secret, o.RootKey, o.NextRootKey = a.Secrets, a.Secret, a.RootKey, n.pki.nextRootKey
		o.Abandoned = succession{n.disk, n.core}.givenUp
	}
	return backup.New(o)
}

// openBackups creates the backup service for the member of a Consul server, which has no CA.
func (n *Node) openBackups(context.Context) error {
	n.backups = n.newBackups(authority.Options{})
	return nil
}

// Backups returns the member's backup service.
func (n *Node) Backups() *backup.Service { return n.backups }

// replicaLog implements backup.Log. replicaLog looks up the replica on each call, because the
// replica is opened after the backup service.
type replicaLog struct{ replica func() *replica.Replica }

// ReadIndex implements backup.Log.
func (l replicaLog) ReadIndex(ctx context.Context) (uint64, error) { return l.replica().ReadIndex(ctx) }

// AppliedAfter implements backup.Log.
func (l replicaLog) AppliedAfter(index, maxBytes uint64) ([]replica.Entry, bool, error) {
	return l.replica().AppliedAfter(index, maxBytes)
}

// Hold implements backup.Log.
func (l replicaLog) Hold(index uint64) { l.replica().Hold(index) }

// Status implements backup.Log.
func (l replicaLog) Status() replica.Status { return l.replica().Status() }

// runBackups runs the backup schedule while this member is the leader. If rootKey is set and this
// member has the cluster's root key, runBackups also adds that key to the backups.
func runBackups(b *backup.Service, rootKey bool, life *lifetime) {
	if !life.awaitReady() {
		return
	}
	for life.ctx.Err() == nil {
		b.RunDue(life.ctx)
		if rootKey {
			if err := b.KeepRootKey(life.ctx); err != nil && life.ctx.Err() == nil {
				life.log.Warn("failed to add the cluster's root key to the backups; retrying", "error", err)
			}
		}
		select {
		case <-life.grid.Next(slowPeriod):
		case <-life.ctx.Done():
		}
	}
}

// overdue is how late an incremental backup can be before the status reports it.
const overdue = 5 * time.Minute

// assessBackups adds the backup status to s. The caller has just refreshed the reports of the other
// members.
func (o *overview) assessBackups(ctx context.Context, s *Status) {
	if o.backups == nil || o.assessDrill(ctx, s) {
		return
	}
	b, err := o.backups.Status(ctx, system)
	if err != nil {
		o.env.Log.Warn("failed to read the backup status", "error", err)
		return
	}
	s.Backups = b
	switch {
	case b.Schedule != nil:
		s.Needs = append(s.Needs, backupNeeds(b, o.env.Now())...)
		s.Advice = append(s.Advice, backupAdvice(b.Progress)...)
		if m, ok := o.core.Outdated(0); ok {
			s.Needs = append(s.Needs, outdatedNeed(m))
		}
	case b.Recovery.Code == "":
		s.Advice = append(s.Advice, StatusNeed{
			What:   "this cluster has no backups and no backup recovery code",
			Remedy: "run `holdfast backup recovery create` once, then run `holdfast backup schedule TO`",
		})
	default:
		s.Advice = append(s.Advice, StatusNeed{What: "this cluster has no backup schedule", Remedy: "run `holdfast backup schedule TO`"})
	}
}

// outdatedNeed returns the problem to report for a member that was downgraded after the backup
// schedule was set.
func outdatedNeed(m state.Member) StatusNeed {
	return StatusNeed{
		Reason: needBackupRelease,
		What:   fmt.Sprintf("%s runs an earlier release that does not take backups, so scheduled backups stop while it is the leader", m.Name),
		Remedy: fmt.Sprintf("upgrade that member to this release (%s)", Version),
	}
}

// backupAdvice reports gaps and abandoned histories in earlier backups. These conditions do not put
// current writes at risk.
func backupAdvice(p *backuptypes.Progress) (advice []StatusNeed) {
	if p != nil && p.Gap != nil {
		advice = append(advice, StatusNeed{
			What:   fmt.Sprintf("the backups have a gap: no point in time from %s until %s can be restored", p.Gap.From.Format(time.RFC3339), p.Gap.Until.Format(time.RFC3339)),
			Remedy: "run `holdfast backup list` to see what can be restored",
		})
	}
	if p != nil && p.Abandoned != nil {
		advice = append(advice, StatusNeed{
			What:   fmt.Sprintf("backup history %s contains writes that this cluster does not have, because the cluster was started from an older copy of its data", p.Abandoned),
			Remedy: fmt.Sprintf("to recover those writes before the retention period expires, run: holdfast restore FROM --history %s --data-dir DIR", p.Abandoned),
		})
	}
	return advice
}

// backupNeeds reports scheduled backups that are late, failing or missing.
func backupNeeds(b *backuptypes.Status, now time.Time) (needs []StatusNeed) {
	p := b.Progress
	if p == nil { // there is no leader, which is reported elsewhere
		return nil
	}
	limit := overdue + time.Duration(b.Schedule.Log)*time.Second
	if !p.Missing.IsZero() {
		needs = append(needs, StatusNeed{
			Reason: needBackupMissing,
			What:   fmt.Sprintf("the backup taken at %s is missing from %s", p.Missing.UTC().Format("2006-01-02 15:04:05 UTC"), b.Schedule.To),
			Remedy: "check that the destination is mounted, that it is the same on every member, and that nothing else deletes files there. The cluster takes a new full backup automatically. " +
				"If the files were deleted on purpose, run `holdfast backup schedule TO` again",
		})
	}
	if !p.Broken.IsZero() {
		needs = append(needs, StatusNeed{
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
	return append(needs, StatusNeed{Reason: needBackup, What: what, Remedy: "fix the backup destination, or choose another with `holdfast backup schedule TO`"})
}
