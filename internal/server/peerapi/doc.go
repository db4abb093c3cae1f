// Package peerapi is how members find each other at their peer URLs: connections for the log, and what a member without a log asks over HTTP,
// as etcd's members do.
//
// Job: dialing a peer URL as this member; GET /members for a member that joins under `holdfast etcd`; POST /holdfast/v1/replace for one that
// starts with an empty disk where the cluster knows it; GET /holdfast/v1/standing for one that starts on etcd's data or was added again; both
// ends of each. Comparing peer URLs.
// Not its job: who the members are and which may be replaced (Cluster, which node implements); the frames on a connection (replica).
//
// Invariants: only a member's connection is answered, and only one that has proven itself with a certificate may take a place.
package peerapi
