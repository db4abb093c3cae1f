// Package bootstrap decides what an empty data directory becomes: the first member of a new cluster, one of several that --initial-cluster
// names, or a member of a cluster that runs.
//
// Job: the ids of a new cluster and its members; finding and asking running members (with a join token, at peer URLs, through etcd's discovery
// and DNS); taking the place of a member that has lost its disk; the sealed files that make a member of `holdfast server` (its certificates
// and keys, the cluster secret, the keys of a new authority).
// Under `holdfast etcd` it also decides what becomes of etcd's member/ and of a member that was added again (Findings.Decide), and how
// members with etcd's data directories become one cluster (Creator.Meet).
// Not its job: log and state of the new member (node), admitting anybody (authority, core), renewing certificates (node).
//
// Invariants: a member that crashes while it joins goes on as the same one. A cluster's answer counts only if its root is that of the token.
package bootstrap
