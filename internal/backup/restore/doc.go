// Package restore rebuilds a state from backup files.
//
// [Find] selects the files for one point in time, with package backupplan. [Source.Load]
// authenticates them and builds the state in an empty engine. The engine's content is untrusted
// until the last signature has been verified, so a caller that gets an error must discard the
// engine. The data always comes from one history, and ends before the target only if the caller
// allows it. [Source.Verify] checks the same files and stores nothing.
//
// Keys and revocations only move forward. Load therefore also reads the later backups of the cluster
// and its relatives into a [Carryover], which merges these changes into the state or reports them.
// Package carryover has the rules for the rows of the certificate authorities. A [Descent] records
// the state from which a cluster starts, so that a later restore can prove its descent. Package
// rebuild turns the result into a member.
//
// [Source.Open] reads no later backups, so its state must never become a cluster.
package restore
