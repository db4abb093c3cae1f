// Package faultinject provides the hooks of a fault injection build, which is selected with the
// build tag "laboratory". Such a build can enable deliberate bugs to prove that the tests detect
// them, step the wall clock at run time, and kill itself before any file modification.
//
// Code at the site of a bug asks this package whether the bug is enabled. Without the build tag,
// every such check is the constant false, so the compiler removes the code, and the package reads
// no environment variables or files.
package faultinject

// Bug is a deliberate bug that can be enabled in a fault injection build. Each Bug models a known
// defect of another system or a plausible programming error in Holdfast.
type Bug string

// Bugs that the simulation must detect.
const (
	SkipSync         Bug = "skip-sync"         // the log reports a write as durable without syncing it
	LocalRead        Bug = "local-read"        // a linearizable read is served without consulting a quorum
	DropEvent        Bug = "drop-event"        // a watcher occasionally misses an event
	SplitBatch       Bug = "split-batch"       // the applied index and its rows are written in separate batches
	Repropose        Bug = "repropose"         // after a leader change, a proposal that may already be in a log is proposed again with a new ID
	ForgetRevocation Bug = "forget-revocation" // a snapshot omits the revoked certificates
	TrustDisk        Bug = "trust-disk"        // a member is accepted even if its disk was wiped or replaced with an older copy
)

// Bugs that the lifecycle test must detect. Each reverts a fix to backups, restores or standbys.
const (
	SpliceHistories     Bug = "splice-histories"      // logs with equal indexes and terms count as the same history
	IgnoreGap           Bug = "ignore-gap"            // restore and verify stop at a missing file without an error
	CommitUnwrittenCode Bug = "commit-unwritten-code" // a recovery code takes effect although it could not be written
	ReviveFormer        Bug = "revive-former"         // a superseded cluster becomes writable while its successor is reachable
	RollBackKeys        Bug = "roll-back-keys"        // a point-in-time recovery drops later KMS keys and revocations
	StaleStandbyTrust   Bug = "stale-standby-trust"   // a standby keeps its old certificates after a root CA rotation
)

// Poison is a bug that a cluster must survive: applying a command that writes a key ending in
// ".poison" panics.
const Poison Bug = "poison"

// Bugs returns the bugs that the simulation must detect.
func Bugs() []Bug {
	return []Bug{SkipSync, LocalRead, DropEvent, SplitBatch, Repropose, ForgetRevocation, TrustDisk}
}
