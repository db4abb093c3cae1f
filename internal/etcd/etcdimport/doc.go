// Package etcdimport reads etcd data from snapshot files, data directories of stopped members, and
// running clusters.
//
// It detects the type of the source, checks that the source is complete, and writes all keys with
// their revisions, the leases and the users into the new state of a member that has not started
// yet. Package node creates that member. This package does not write etcd's formats.
//
// The source is never modified. The import fails if revisions are missing, and the caller deletes
// the state after any error. A write that etcd has acknowledged is never silently omitted.
package etcdimport
