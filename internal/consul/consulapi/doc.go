// Package consulapi is the edge for Consul's HTTP API.
//
// Job: decode a request like Consul, pass it to a Directory (the key-value store, the catalog, sessions) or to this host's agent, and
// answer with Consul's JSON, headers, status codes and error texts. Not its job: rights (core), indexes and blocking (Directory), running
// checks and gossip (agent), listeners and TLS (authn, node).
//
// Invariants:
//
//   - The answer to every read has X-Consul-Index, which is never 0, X-Consul-KnownLeader and X-Consul-LastContact.
//   - catalog/service and health/service return the instances of a service in the same order: by node, then by service ID.
//   - No parameter or field is silently ignored: it has its effect or is an error. Features of Consul that this build does not
//     have are refused with their name.
//   - Request bodies are limited in size, blocking queries last at most wait + wait/16, and their number is limited per client.
//   - A token (?token=, X-Consul-Token, Authorization) is never logged or repeated in an answer.
//   - The value of a key is never returned as a document that a browser would execute.
//
// Lock order: waiters.mu is a leaf.
//
// Key schema: none; the Directory has the rows. docs/compat/consul.md lists what is supported.
package consulapi
