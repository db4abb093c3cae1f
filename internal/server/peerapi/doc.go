// Package peerapi implements communication at peer URLs: it dials the connections for Raft, and
// provides the HTTP calls that a member without a log uses to find its cluster, as etcd members do.
//
// It implements both the client and the server side of these calls:
//
//   - GET /members, for a member that joins under `holdfast etcd`
//   - POST /holdfast/v1/replace, for a known member that starts with an empty disk
//   - GET /holdfast/v1/standing, for a member that starts on etcd's data or was added again
//
// It also compares peer URLs. The Cluster interface, which package node implements, provides the
// member list and decides which members may be replaced. Package replica defines the frames on a
// Raft connection.
//
// Only connections from members are served, and only a member that has authenticated with a
// certificate may replace another member.
package peerapi
