// Package failover keeps the data directory of a standby, converts it into a member, and prevents a
// cluster and its successor from being writable at the same time.
package failover
