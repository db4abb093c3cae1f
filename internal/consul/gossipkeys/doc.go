// Package gossipkeys lets the servers decide the gossip keyring.
//
// Every server has a Service, which authorizes and audits keyring operations. Where agents have
// certificates from the cluster, the Service moves the keyring into the replicated state, and the
// Follower of each agent fetches it over RPC. Elsewhere, keys travel by gossip, as in Consul.
// docs/formats/gossip-keys.md specifies the formats, and docs/decisions/0200-gossip-keyring.md
// gives the reasons for the design.
//
// # Invariants
//
//   - A server checks the caller's revocation after it has read the keys, so a key that was created
//     after a revocation never reaches the revoked certificate.
//   - Gossip can delay the move into the replicated state, but cannot undo it.
//   - An agent reports only the keys that it has stored, and success is computed from the reports.
package gossipkeys
