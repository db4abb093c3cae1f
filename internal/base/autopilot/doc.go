// Package autopilot is the membership policy of `holdfast consul agent`: when a learner gets its
// vote, and when a server is removed.
//
// Every decision is a pure function of a Cluster, which holds the members, their Raft contact with
// the leader, the configuration and the time. Package core builds that value on the leader and
// carries out the changes. The package also has the requests and answers of `consul operator`.
//
// Invariants:
//
//   - A server that answers the leader is removed only at the request of an admin or of itself,
//     whatever gossip says.
//   - After every change, the voters that answer are a majority of all voters.
//   - A silent voter that has not left is removed only if another server takes its place.
package autopilot
