// Package restore rebuilds a state from backup files.
//
// It reads and authenticates the files that package backupplan selects, and builds the state as of
// one point in time in an empty engine. Package node turns that state into a member.
//
// The engine's content is untrusted until the last signature has been verified, so a caller that
// gets an error must discard the engine. The result is always a state that the cluster had after
// some log entry, or after some request within an entry. A restore never combines files from
// different histories, and stops before the target only if the caller allows it.
package restore
