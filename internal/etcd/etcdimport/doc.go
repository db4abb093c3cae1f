// Package etcdimport reads the data of etcd: snapshot files, data directories of stopped members, running clusters.
//
// Job: recognize the source, check that it is complete, and write all keys with their revisions, the leases and the users into the new
// state of a member that does not run yet. Non-job: creating that member (node), writing etcd's formats.
//
// Invariants: the source is not changed. Missing revisions end the import, and after an error the caller deletes the state. No write that
// etcd has acknowledged is left out without an error.
package etcdimport
