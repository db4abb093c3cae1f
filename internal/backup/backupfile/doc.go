// Package backupfile writes and reads backups: the whole state of a cluster as of one moment, or what the log did since.
//
// Job: the file format, who can open a file (the holder of the cluster's recovery code, offline recipients), and whether the
// cluster itself wrote it. Not its job: taking a state (core), where files are kept (objects), making a member of one (node).
//
// Invariants: a file is written and read in one pass, in memory that does not grow with it. What a Reader has returned counts
// only after it has returned io.EOF: before that the signature has not been seen. A cluster keeps no key that opens its backups:
// it has the public half, and the secret half only as the recovery code has wrapped it.
//
// Format: docs/formats/backup.md.
package backupfile
