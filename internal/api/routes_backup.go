package api

import (
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/security/policy"
)

// Routes about backups and standbys.
var (
	TakeBackup = get[BackupQuery, Raw]("TakeBackup", "backup", members, takeBackups,
		"Streams an encrypted full backup.", stream, strict)
	BackupStatus = get[None, backuptypes.Status]("BackupStatus", "backup/schedule", members, need(policy.StatusRead),
		"Returns the backup schedule and its progress.")
	CheckBackups = get[None, backuptypes.Checked]("CheckBackups", "backup/check", members, need(policy.StatusRead),
		"Compares the progress of the schedule with the files at the backup destination.", slow)
	ListBackups = get[backuptypes.ListQuery, backuptypes.Listing]("ListBackups", "backup/list", members, need(policy.StatusRead),
		"Lists what can be restored from the backup destination.", slow)
	SetSchedule = post[backuptypes.ScheduleRequest, backuptypes.Status]("SetSchedule", "backup/schedule", members, manageBackups,
		"Replaces or removes the backup schedule.")
	ChangeSchedule = post[backuptypes.ScheduleChange, backuptypes.ScheduleResult]("ChangeSchedule", "backup/schedule/change", members, manageBackups,
		"Creates the backup schedule or changes some of its settings.")
	ShowBackupCode = get[None, backuptypes.RecoveryStatus]("ShowBackupCode", "backup/recovery", members, need(policy.StatusRead),
		"Describes the active recovery code for backups without revealing it.")
	SetPendingBackupCode = post[backuptypes.PendingCode, Empty]("SetPendingBackupCode", "backup/recovery/pending", members, manageBackups,
		"Records the ID of a recovery code that was printed but is not confirmed yet, so that the status reports it.")
	SealedRootKey = get[None, backuptypes.SealedRootKey]("SealedRootKey", "backup/root-key", Server, manageBackups,
		"Returns the key of the cluster's root CA, encrypted for the recovery code of the backups.")
	BackupCode = codeRoutes("BackupCode", "backup/recovery", members, manageBackups, "a recovery code for backups")
	BackupKeys = codeRoutes("BackupKeys", "backup/rotate", members, manageBackups, "a recovery code and a new signing key for backups")

	Follow = get[FollowQuery, Raw]("Follow", "follow", Server|Etcd, follow,
		"Continuously streams the data that a standby is missing.", stream)
	ForgetStandby = post[admintypes.ForgetRequest, Empty]("ForgetStandby", "standbys/forget", Server|Etcd, follow,
		"Records that a standby, or the previous cluster of a failover, is permanently gone.")
)

// Routes of a standby. The dry run has its own path, because an earlier release would ignore a field
// and fail over.
var (
	StandbyStatus = get[None, admintypes.StandbyStatus]("StandbyStatus", "/status", Standby, standbyUser,
		"Describes the standby and whether it is ready for a failover.")
	TakeOver = post[admintypes.TakeOver, admintypes.TakenOver]("TakeOver", "/take-over", Standby, standbyUser,
		"Fails over to the standby.")
	TryTakeOver = post[admintypes.TakeOver, admintypes.DryRun]("TryTakeOver", "/dry-run", Standby, standbyUser,
		"Reports what a failover would do.")
	Reseed = post[None, admintypes.Reseeded]("Reseed", "/reseed", Standby, standbyUser,
		"Sets the standby's copy aside and starts a new copy.")
)

var (
	standbyUser   = open("Only root and the standby's user can open the socket.")
	takeBackups   = inHandler(policy.BackupTake).in(Etcd|Consul, policy.SnapshotRead).but("Under `holdfast server`, only admins can add a recipient.")
	manageBackups = inHandler(policy.BackupManage).in(Etcd|Consul, policy.SnapshotRead)
	follow        = inHandler(policy.Follow).in(Etcd, policy.SnapshotRead)
)

// BackupQuery is the request for a backup.
type BackupQuery struct {
	Local      string   `query:"local"`     // if "true", the member copies its own state without consulting the leader
	Recipients []string `query:"recipient"` // age recipients that can also decrypt the backup
}

// FollowQuery identifies a standby and the last log entry that it has.
type FollowQuery struct {
	Standby   string   `query:"standby"`
	Recipient string   `query:"recipient"` // the age recipient to which the stream is encrypted
	Public    []string `query:"public"`    // the standby's public addresses after a failover
	Cluster   uint64   `query:"cluster,required" invalid:"cluster: expected a number"`
	After     uint64   `query:"after,required" invalid:"after: expected a number"`
	Term      uint64   `query:"term,required" invalid:"term: expected a number"`
	// A release without history digests omits Digest and Origin.
	Digest uint64 `query:"digest" invalid:"digest: expected a number"`
	Origin uint64 `query:"origin" invalid:"origin: expected a number"`
}
