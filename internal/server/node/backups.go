package node

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"time"

	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
)

// newBackups connects the backup service with core and with the log, which is opened later.
func (n *Node) newBackups(a authority.Options) *backup.Service {
	o := backup.Options{
		Core: n.core, Replica: replicaLog{func() *replica.Replica { return n.replica }}, System: system, Cluster: n.disk.store.Cluster(), Mode: string(n.config.Mode), Token: n.disk.info.Token,
		Release: Version, DataDir: n.config.DataDir, Now: n.env.Now, Getenv: os.Getenv, Log: n.log,
		Reported: func() *backup.Progress { return n.reports.backups() },
		KnownBy:  "use a client certificate, or turn authentication on (`holdfast ctl auth enable`) and give --user",
	}
	if n.config.Mode == config.ModeConsul {
		o.KnownBy = "use a client certificate (tls.https with verify_incoming), or a unix socket of a server's HTTP API (addresses.http) with --endpoints unix:///PATH"
	}
	if n.pki != nil {
		o.Secrets, o.Secret, o.RootKey, o.NextRootKey = a.Secrets, a.Secret, a.RootKey, n.pki.nextRootKey
	}
	return backup.New(o)
}

// openBackups creates the backup service of a Consul server's member, which has no authority.
func (n *Node) openBackups(context.Context) error {
	n.backups = n.newBackups(authority.Options{})
	return nil
}

// Backups returns the member's backup service.
func (n *Node) Backups() *backup.Service { return n.backups }

// replicaLog implements backup.Log. It asks for the replica only when it is called, because the replica is opened later.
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

// runBackups runs the backup schedule while this member leads. With rootKey it also adds the key of the cluster's root to the backups, if this
// member has it.
func runBackups(b *backup.Service, rootKey bool, life *lifetime) {
	if !life.awaitReady() {
		return
	}
	tick := time.NewTicker(slowPeriod)
	defer tick.Stop()
	for life.ctx.Err() == nil {
		b.Tend(life.ctx)
		if rootKey {
			if err := b.KeepRootKey(life.ctx); err != nil && life.ctx.Err() == nil {
				life.log.Warn("the key of the cluster's root is not in backups yet; trying again", "error", err)
			}
		}
		select {
		case <-tick.C:
		case <-life.ctx.Done():
		}
	}
}

// overdue is how much later than scheduled a copy of the log may be before status reports it.
const overdue = 5 * time.Minute

// assessBackups adds the state of backups to the status. The reports of the other members have just been updated.
func (o *overview) assessBackups(ctx context.Context, s *Status) {
	if o.backups == nil {
		return
	}
	b, err := o.backups.Status(ctx, system)
	if err != nil {
		o.env.Log.Warn("the state of backups cannot be read", "error", err)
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
			What:   "this cluster has no backups, and nobody could open one: there is no recovery code for them",
			Remedy: "`holdfast backup recovery create`, once; then `holdfast backup schedule TO`",
		})
	default:
		s.Advice = append(s.Advice, StatusNeed{What: "this cluster does not back itself up", Remedy: "`holdfast backup schedule TO`"})
	}
}

// outdatedNeed says what follows if a member went back to an earlier release after the schedule was set.
func outdatedNeed(m state.Member) StatusNeed {
	return StatusNeed{
		Reason: needBackupRelease,
		What:   fmt.Sprintf("%s runs an earlier release, which makes no backups: while it leads, the schedule stands still", m.Name),
		Remedy: fmt.Sprintf("start this release (%s) there", Version),
	}
}

// backupAdvice reports what earlier backups have lost. The current writes are not at risk.
func backupAdvice(p *backup.Progress) (advice []StatusNeed) {
	if p != nil && p.Gap != nil {
		advice = append(advice, StatusNeed{
			What:   fmt.Sprintf("the backups have a gap: no point in time from %s until %s can be restored", p.Gap.From.Format(time.RFC3339), p.Gap.Until.Format(time.RFC3339)),
			Remedy: "`holdfast backup list` shows what can be restored",
		})
	}
	if p != nil && p.Abandoned != nil {
		advice = append(advice, StatusNeed{
			What:   fmt.Sprintf("backup history %s contains writes that this cluster does not have, because the cluster was started from an older copy of its data", p.Abandoned),
			Remedy: fmt.Sprintf("to read those writes before retention removes them: holdfast restore FROM --history %s --data-dir DIR", p.Abandoned),
		})
	}
	return advice
}

// backupNeeds says whether scheduled backups are late, or gone.
func backupNeeds(b *backup.Status, now time.Time) (needs []StatusNeed) {
	p := b.Progress
	if p == nil { // there is no leader, which is reported elsewhere
		return nil
	}
	limit := overdue + time.Duration(b.Schedule.Log)*time.Second
	if !p.Missing.IsZero() {
		needs = append(needs, StatusNeed{
			Reason: needBackupMissing,
			What:   fmt.Sprintf("the backup of %s is gone from %s", p.Missing.UTC().Format("2006-01-02 15:04:05 UTC"), b.Schedule.To),
			Remedy: "is that place mounted, the same one on every member, and does nobody else remove files there? The cluster has made a new whole state, or is about to. " +
				"If the files were removed on purpose: `holdfast backup schedule TO` again",
		})
	}
	if !p.Broken.IsZero() {
		needs = append(needs, StatusNeed{
			Reason: needBackupMissing,
			What:   fmt.Sprintf("the chain of backup files at %s is broken, so recent writes cannot be restored", b.Schedule.To),
			Remedy: "the leader is taking a new full backup. `holdfast backup list` shows what is missing; find out what removes or corrupts files there",
		})
	}
	late := !p.Covered.IsZero() && now.Sub(p.Covered) >= limit
	if !late && (p.Failed == "" || !p.Covered.IsZero() && now.Sub(p.Since) < limit) {
		return needs
	}
	what := "backups to " + b.Schedule.To + " fail: " + cmp.Or(p.Failed, "they do not keep up")
	if late {
		what += fmt.Sprintf("; what was written since %s is in none", p.Covered.UTC().Format("2006-01-02 15:04:05 UTC"))
	}
	return append(needs, StatusNeed{Reason: needBackup, What: what, Remedy: "make that place usable again, or choose another one: `holdfast backup schedule TO`"})
}
