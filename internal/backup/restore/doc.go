// Package restore rebuilds a state from backup files.
//
// It reads and authenticates the files that package backupplan selects, and builds the state of one
// point in time in an empty engine. Package node turns that state into a member.
//
// Nothing counts before the last signature has been checked, so a caller that gets an error must
// discard the engine. The result is a state that the cluster had after some entry of its log, or
// after some request of an entry. It never combines files of different histories, and it stops
// before the target only if the caller has allowed that.
package restore
