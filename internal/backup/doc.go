// Package backup takes manual and scheduled backups of a running cluster.
//
// It manages the recovery code of the cluster's backups, writes the full state to a single file,
// and runs the schedule, which consists of full backups, incremental backups of the Raft log, and
// retention. The file format is implemented by package backupfile, storage by package blobstore,
// and recovery by package restore. HTTP handling belongs elsewhere.
//
// A backup is never written unless at least one key can decrypt it. A backup encrypted for a key of
// the caller's choice discloses all data, so taking one requires admin permission in clusters that
// have admins. The files of a schedule form a chain without gaps: each incremental backup starts
// where the existing files end, and otherwise a full backup is taken first.
//
// The rows of this package are stored in SpaceCA and described in docs/formats/backup.md.
package backup
