package problem

// Backups, failovers and copies.
var (
	BackupSuspended = declare("backup-suspended", Critical, "cluster/restore.md#resume-the-backups", "A restore has suspended the backups, and no admin has resumed or ended them")
	BackupNotShared = declare("backup-not-shared", Critical, "cluster/backup-destinations.md#directories", "A member does not see the backup directory that the leader writes to")
)
