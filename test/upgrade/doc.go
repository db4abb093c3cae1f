// Package upgrade tests what a new version must not break: the files that released versions wrote,
// and clusters with members of two versions.
//
// Each format version has a directory below testdata. NAME.tar.gz is a data directory with its key
// and the user's other files, and NAME.json has the answers of the release that wrote it. Where
// it exists, NAME-recovery.tar.gz has backups and other files for a recovery (see WriteRecovery).
// NAME-agents.tar.gz has a member with its client agents (see WriteAgents), and server-list.tar.gz
// has a member list and the state of `holdfast apply` (see WriteMemberList).
// The keys and recovery codes in them are used nowhere else. The files are written once, by
//
//	go run ./upgrade/golden -binary HOLDFAST -out upgrade/testdata/format-N
//
// from the directory test, and never changed: docs/formats/README.md says which release wrote which.
// Development builds wrote format-3 (commit bb19ef0c), format-4 (f79fb6b6), format-5 (27c76e9c),
// format-6 (050f8c66), format-7 (99644691), format-8 (3845f465) and member-list.tar.gz (2a8bb135).
package upgrade
