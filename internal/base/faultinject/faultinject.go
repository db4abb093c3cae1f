// Package faultinject holds what a laboratory build of Holdfast does differently. It can have planted bugs, to show that the tests find them, a
// wall clock that can be stepped while the program runs, and it can kill itself at any change of a file.
//
// Job: say, at the place of a bug, whether the bug is planted. Normal builds do not depend on it: without the build tag "laboratory" every
// answer is the constant false, and the compiler removes the code.
//
// Invariants: a build without the tag reads no environment variable and no file here. Lock order: none. Key schema: none.
package faultinject

// Bug is one bug that can be planted in a laboratory build. It is a mistake that another system has had, or that a small slip could cause
// here.
type Bug string

// The bugs.
const (
	SkipSync         Bug = "skip-sync"         // the log says that a write is durable without having synced it
	LocalRead        Bug = "local-read"        // a linearizable read is answered without asking a quorum
	DropEvent        Bug = "drop-event"        // now and then a watcher does not get an event
	SplitBatch       Bug = "split-batch"       // the applied index and its rows are written in separate batches
	Repropose        Bug = "repropose"         // a proposal that may be in a log is proposed again, under a new id, after a change of leader
	ForgetRevocation Bug = "forget-revocation" // a snapshot leaves out the revoked certificates
	TrustDisk        Bug = "trust-disk"        // a member is accepted even if its disk was emptied or replaced by an older copy
)

// The bugs that the lifecycle test has to find. Each reverts a fix of backups, restores or standbys.
const (
	SpliceHistories     Bug = "splice-histories"      // logs with equal indexes and terms count as the same history
	IgnoreGap           Bug = "ignore-gap"            // restore and verify stop at a missing file without an error
	CommitUnwrittenCode Bug = "commit-unwritten-code" // a recovery code takes effect although it could not be written
	ReviveFormer        Bug = "revive-former"         // a former cluster becomes writable while its successor answers
	RollBackKeys        Bug = "roll-back-keys"        // a point-in-time recovery drops later KMS keys and revocations
	StaleStandbyTrust   Bug = "stale-standby-trust"   // a standby keeps its certificates through a rotation of the root
)

// Poison is a bug that a cluster has to survive: a command that writes a key ending in ".poison" panics while it is applied.
const Poison Bug = "poison"

// Bugs returns the bugs that the simulation has to find.
func Bugs() []Bug {
	return []Bug{SkipSync, LocalRead, DropEvent, SplitBatch, Repropose, ForgetRevocation, TrustDisk}
}
