// Package agent is one agent of service discovery. It manages the services and checks of its own node, runs the checks, writes both to the
// catalog, and takes part in gossip.
//
// Job: store the definitions that were registered here, run their checks, keep the catalog up to date (anti-entropy), restore definitions
// and the results of checks after a restart, gossip with the other agents, forward user events, and, on the leader's agent, write the state
// of gossip members to the catalog. Not its job: HTTP, DNS, configuration files, rights, sessions, the catalog itself.
//
// Invariants:
//
//   - For its own node the agent is the source of truth and the catalog is a copy. Services and checks of this node that the
//     agent does not know are removed from the catalog, except those that the leader writes (serfHealth, the service "consul").
//   - A check is critical until its first result, unless its definition has another initial status. The last result survives
//     restarts, new definitions and changes of the check's type.
//   - A service is never in the catalog without its checks, and is never removed as critical before a check had that result.
//   - A script runs only if scripts are explicitly enabled for the source of its definition (API or configuration).
//   - With a key, gossip neither sends nor accepts plain text. The files of serf and memberlist are not used: members and keys
//     are stored in Store, which seals them.
//   - If only the output of a check changes, the catalog is updated at most every UpdateInterval. The reason of a first failure
//     is written at once.
//
// Lock order: Agent.syncing, then Agent.mu; gossip's own locks are leaves. The Directory is never called under mu.
//
// Keys in Store: "agent-index" (ids of what is stored), "agent-service-<hash of id>", "agent-check-<hash of id>",
// "agent-ttl-<hash of id>" (the last result of a check of any kind), "agent-gossip-keys", "agent-gossip-members". Each is JSON.
package agent
