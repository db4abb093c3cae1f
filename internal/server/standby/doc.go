// Package standby implements `holdfast standby run`, which keeps a copy of another cluster and can take
// over from it in a failover.
//
// A standby stays connected to the cluster across key rotations and membership changes, writes the
// data that it receives to its data directory, and reports its progress. To fail over, the standby
// makes the cluster read-only, receives the remaining writes, and starts the copy as the first
// member of a new cluster. The data directory is managed by failover.Standby, and the data is sent by
// backup.Service.Follow. After the new member's first write, the caller is responsible for running
// the member.
//
// A standby leaves the cluster read-only only if the failover has succeeded. A standby never
// silently takes over from a cluster that may still accept writes, and never deletes a copy that
// has diverged from the cluster's history.
package standby
