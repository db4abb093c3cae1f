// Package standby is the program `holdfast follow`: a standby that keeps a copy of another cluster
// and can take over from it.
//
// Job: stay connected to the cluster through rotations and member changes, put what it sends into
// the standby's data directory, report progress, and fail over: make the cluster read-only, receive
// the rest, and start the copy as the first member of a new cluster. Not its job: the data
// directory (node.Standby), what the cluster sends (backup.Service.Follow), running the member
// after its first write.
//
// Invariants: a standby leaves the cluster read-only only if it has taken over. It never takes over
// silently from a cluster that may still accept writes. It never deletes a copy that the cluster's
// history does not continue.
package standby
