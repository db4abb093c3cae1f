// Package restore rebuilds a state from backup files.
//
// It reads and authenticates the files that package backupplan selects, and builds the state as of
// one point in time in an empty engine. The engine's content is untrusted until the last signature has
// been verified, so a caller that gets an error must discard the engine. The data always comes from
// one history, and ends before the target only if the caller allows it.
//
// Keys and revocations only move forward. Carryover reads them from the later backups of all related
// clusters, and then merges them into the state, or reports that it cannot. Package rebuild turns the
// result into a member.
package restore
