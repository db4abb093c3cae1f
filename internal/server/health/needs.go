package health

import (
	"context"
	"sync/atomic"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/server/member"
)

// Reasons for the problems in the status, which are also the labels of the holdfast_needs metric.
// Alert rules match on these values, so the values must not change. The reasons are listed in
// docs/cluster/alerts.md.
const (
	needReach         = "cut-off"
	needQuorum        = "no-quorum"
	needLeader        = "no-leader"
	needMember        = "member-silent"
	needNoSpace       = "no-space"
	needCorrupt       = "data-differs"
	needState         = "state-damaged"
	needFiles         = "files-damaged"
	needDisk          = "disk-slow"
	needCertificate   = "certificate-ends"
	needAuthority     = "authority-ends"
	needIssued        = "issued-certificate-ends"
	needRemovedHost   = "removed-host-access"
	needUnrecorded    = "unrecorded-certificate"
	needNameCollision = "name-collision"
	needKMSKey        = "kms-key-disabled"
	needACLs          = "acl-mismatch"
	needCommand       = "command-refused"
	needReadOnly      = "read-only"
	needStandby       = "standby-missing"
	needAgentSilent   = "agent-silent"
	needAgentBehind   = "agent-behind"
	needFormer        = admintypes.ReasonFormer
	needBackup        = "backup-fails"
	needBackupMissing = "backup-missing"
	needBackupRelease = "backup-earlier-release"
	needAuditLate     = "audit-late"
	needAuditMissed   = "audit-missed"
)

func needReasons() []string {
	return []string{
		needReach, needQuorum, needLeader, needMember, needNoSpace, needCorrupt, needState, needFiles, needDisk, needCertificate, needAuthority, needIssued, needRemovedHost, needUnrecorded, needNameCollision, needKMSKey, needACLs, needCommand,
		needReadOnly, needStandby, needAgentSilent, needAgentBehind, needFormer, needBackup, needBackupMissing, needBackupRelease, needAuditLate, needAuditMissed,
		admintypes.SealProviderUnavailable, admintypes.SealSourceMismatch, admintypes.SealKeyEphemeral, admintypes.SealProviderCircular, admintypes.SealRecoveryMissing,
		admintypes.SealChangePending, admintypes.SealReencryptionBlocked,
	}
}

// needCounts counts the current problems by reason, based on the latest reports from the other
// members.
type needCounts struct {
	counts    atomic.Pointer[map[string]int]
	scheduled atomic.Pointer[bool] // whether there is a backup schedule; nil if unknown
}

// update recomputes the counts. If the status is unavailable, the metric is omitted, which alert
// rules can detect.
func (n *needCounts) update(ctx context.Context, o *Monitor) {
	cs, err := o.Core.Status(ctx, member.Self)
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

// collect sends a metric for every reason, including zero counts, so that an alert rule can
// distinguish a healthy member from a member whose status is unavailable.
func (n *needCounts) collect(e metricWriter) {
	counts := n.counts.Load()
	if counts == nil {
		return
	}
	if scheduled := n.scheduled.Load(); scheduled != nil {
		e.gauge("holdfast_backup_scheduled", "Whether the cluster has a backup schedule.", boolToFloat(*scheduled))
	}
	for _, reason := range needReasons() {
		e.gauge("holdfast_needs", "The number of cluster-wide problems that `holdfast status` reports, by reason.", float64((*counts)[reason]), "reason", reason)
	}
}
