// Package agent implements a service discovery agent. The agent manages the services and health
// checks of its node, runs the checks, syncs services and checks to the catalog (anti-entropy), and
// participates in gossip.
//
// The agent persists locally registered definitions and check results, and restores them after a
// restart. The agent also forwards user events. The agent on the leader reconciles the state of
// gossip members with the catalog, and withdraws the services of revoked agents. HTTP, DNS,
// configuration files, permissions, sessions and the catalog itself are implemented in other
// packages.
//
// # Invariants
//
//   - The agent is the source of truth for its node, and the catalog is a copy. Services and checks
//     on this node that are unknown to the agent are removed from the catalog, except for the
//     entries that the leader writes (serfHealth and the "consul" service).
//   - A check is critical until its first result, unless its definition sets another initial
//     status. The last result survives restarts, re-registration and changes of the check type.
//   - A service never appears in the catalog without its checks. A service is deregistered as
//     critical only after a check has run and returned a critical status.
//   - A script runs only if scripts are explicitly enabled for the source of its definition (API or
//     configuration).
//   - With Options.ConfineChecks, every connection of a check uses Agent.dialer, and only the output
//     of an admin's check contains data that the target has sent.
//   - When a gossip key is set, gossip neither sends nor accepts plaintext. The on-disk state files
//     of serf and memberlist are not used. Members and keys are saved in Store, which encrypts them
//     at rest.
//   - If only the output of a check changes, the catalog is updated at most once per
//     UpdateInterval. The output of a check's first failure is written immediately.
//
// # Lock order
//
// Agent.syncing is acquired before Agent.mu. gossip.keysMu is acquired before gossipStage.mu and
// the locks of serf. The Directory is never called while mu is held.
//
// # Stored documents
//
// The agent saves these JSON documents in Store: "agent-index" (the IDs of the stored definitions),
// "agent-service-<hash of id>", "agent-check-<hash of id>", "agent-ttl-<hash of id>" (the last
// result of a check of any type), "agent-gossip-keys", "agent-gossip-members" and
// "agent-gossip-servers".
package agent
