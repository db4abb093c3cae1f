// Package bootstrap decides how a member with an empty data directory starts: as the first member
// of a new cluster, as one of the members listed in --initial-cluster, or by joining a running
// cluster.
//
// The package chooses the IDs of a new cluster and its members. The package finds and contacts
// running members through a join token, peer URLs, etcd's discovery service or DNS, and replaces a
// member that has lost its disk. The package also writes the encrypted files of a `holdfast server`
// member: its certificates and keys, the cluster secret, and the keys of a new CA. Under `holdfast
// etcd`, the package decides how to handle etcd's member/ directory and a member that was added
// again (Findings.Decide), and how members with etcd data directories form one cluster
// (Creator.Meet).
//
// Package node creates the new member's log and state and renews its certificates. Packages
// authority and core admit members.
//
// A member that crashes while joining resumes with the same identity. A cluster's response is
// accepted only if its root CA matches the token.
package bootstrap
