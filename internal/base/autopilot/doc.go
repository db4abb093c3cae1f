// Package autopilot implements the membership policy of `holdfast consul agent`. It decides when a
// learner is promoted and when a server is removed.
//
// Every decision is a pure function of a Cluster, which holds the members, their Raft contact with
// the leader, the configuration and the time. Package core builds that value on the leader and
// carries out the changes. This package also defines the requests and responses of `consul
// operator`.
//
// The policy maintains these invariants:
//
//   - A server that responds to the leader is removed only at its own or an admin's request,
//     regardless of its gossip status.
//   - After every change, the responsive voters are a majority of all voters.
//   - An unresponsive voter that has not left is removed only if another server replaces it.
package autopilot
