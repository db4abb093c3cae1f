package health

import (
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/server/deployment"
)

// Reasons for the problems in the status, which are also the labels of the holdfast_needs metric.
// Alert rules match on these values, so the values must not change. The reasons are listed in
// docs/reference/alerts.md.
const (
	needReach         = "cut-off"
	needQuorum        = "no-quorum"
	needLeader        = "no-leader"
	needMember        = "member-silent"
	needLink          = "members-disconnected"
	needBehind        = "member-behind"
	needOtherCluster  = deployment.ReasonOther
	needNoSpace       = "no-space"
	needCorrupt       = "data-differs"
	needState         = "state-damaged"
	needFiles         = "files-damaged"
	needDisk          = "disk-slow"
	needDescriptors   = "open-files"
	needCertificate   = "certificate-ends"
	needAuthority     = "authority-ends"
	needIssued        = "issued-certificate-ends"
	needGrant         = "grant-ends"
	needApply         = "apply-failed"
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
	needBackupConfig  = "backup-destination-differs"
	needBackupCode    = "backup-code-pending"
	needCopy          = admintypes.ReasonCopy
	needAuditLate     = "audit-late"
	needAuditMissed   = "audit-missed"
)

func needReasons() []string {
	return []string{
		needReach, needQuorum, needLeader, needMember, needLink, needBehind, needOtherCluster, needNoSpace, needCorrupt, needState, needFiles, needDisk, needDescriptors, needCertificate, needAuthority, needIssued, needGrant, needApply, needRemovedHost, needUnrecorded, needNameCollision, needKMSKey, needACLs, needCommand,
		needReadOnly, needStandby, needAgentSilent, needAgentBehind, needFormer, needBackup, needBackupMissing, needBackupRelease, needBackupConfig, needBackupCode, needCopy, admintypes.ReasonWritesLost, needAuditLate, needAuditMissed,
		admintypes.SealProviderUnavailable, admintypes.SealSourceMismatch, admintypes.SealKeyEphemeral, admintypes.SealProviderCircular, admintypes.SealRecoveryMissing,
		admintypes.SealChangePending, admintypes.SealReencryptionBlocked,
		deployment.ReasonConfig, deployment.ReasonSecret, deployment.ReasonWaiting, deployment.ReasonUnlisted,
	}
}

// collectStatus sends a metric for every reason, including zero counts, so that an alert rule can
// distinguish a healthy member from a member whose status is unavailable.
func collectStatus(w MetricWriter, s *admintypes.Status) {
	if s.Backups != nil {
		w.Flag("holdfast_backup_scheduled", "Whether the cluster has a backup schedule.", s.Backups.Schedule != nil)
	}
	counts := map[string]float64{}
	for _, need := range s.Needs {
		counts[need.Reason]++
	}
	for _, reason := range needReasons() {
		w.Gauge(needsMetric, needsHelp, counts[reason], "reason", reason)
	}
}

const needsMetric, needsHelp = "holdfast_needs", "The number of cluster-wide problems that `holdfast status` reports, by reason."

// NoServers sends holdfast_needs for a Consul agent without a member, which has only this reason.
func (w MetricWriter) NoServers(cutOff bool) {
	w.Flag(needsMetric, needsHelp, cutOff, "reason", "no-servers")
}
