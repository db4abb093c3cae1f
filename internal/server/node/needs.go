package node

import (
	"context"
	"sync/atomic"
)

// The reasons why a person is needed. They are in the status, and labels of the metric holdfast_needs. Alert rules match on them, so they do
// not change; docs/cluster/alerts.md lists them.
const (
	needReach         = "cut-off"
	needQuorum        = "no-quorum"
	needLeader        = "no-leader"
	needMember        = "member-silent"
	needNoSpace       = "no-space"
	needCorrupt       = "data-differs"
	needState         = "state-damaged"
	needFiles         = "files-damaged"
	needCertificate   = "certificate-ends"
	needAuthority     = "authority-ends"
	needIssued        = "issued-certificate-ends"
	needRemovedHost   = "removed-host-access"
	needCommand       = "command-refused"
	needReadOnly      = "read-only"
	needStandby       = "standby-missing"
	needFormer        = "former-cluster"
	needBackup        = "backup-fails"
	needBackupMissing = "backup-missing"
	needBackupRelease = "backup-earlier-release"
	needAuditLate     = "audit-late"
	needAuditMissed   = "audit-missed"
)

func needReasons() []string {
	return []string{
		needReach, needQuorum, needLeader, needMember, needNoSpace, needCorrupt, needState, needFiles, needCertificate, needAuthority, needIssued, needRemovedHost, needCommand,
		needReadOnly, needStandby, needFormer, needBackup, needBackupMissing, needBackupRelease, needAuditLate, needAuditMissed,
	}
}

// needCounts counts by reason what a person is needed for, as of the last reports of the other members.
type needCounts struct {
	counts    atomic.Pointer[map[string]int]
	scheduled atomic.Pointer[bool] // whether there is a backup schedule; nil: not known
}

// update counts anew. Without a status the metric is absent, which alert rules notice.
func (n *needCounts) update(ctx context.Context, o *overview) {
	cs, err := o.core.Status(ctx, system)
	if err != nil {
		n.counts.Store(nil)
		return
	}
	s, err := o.describe(ctx, cs)
	if err != nil {
		n.counts.Store(nil)
		return
	}
	if s.Backups != nil {
		n.scheduled.Store(new(s.Backups.Schedule != nil))
	}
	counts := map[string]int{}
	for _, need := range s.Needs {
		counts[need.Reason]++
	}
	n.counts.Store(&counts)
}

// collect sends a metric for each reason, zero too: so a rule can tell a member that needs nobody from one that does not know.
func (n *needCounts) collect(e metricWriter) {
	counts := n.counts.Load()
	if counts == nil {
		return
	}
	if scheduled := n.scheduled.Load(); scheduled != nil {
		e.gauge("holdfast_backup_scheduled", "Whether the cluster has a backup schedule.", truth(*scheduled))
	}
	for _, reason := range needReasons() {
		e.gauge("holdfast_needs", "What a person is needed for, by reason, as `holdfast status` says it of the whole cluster.", float64((*counts)[reason]), "reason", reason)
	}
}
