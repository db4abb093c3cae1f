// Package consulapi implements Consul's HTTP API.
//
// It decodes each request as Consul does and passes it to a Directory (KV store, catalog and
// sessions) or to the local agent. It responds with Consul's JSON, headers, status codes and error
// messages. Permissions are enforced by package core, indexes and blocking by the Directory, health
// checks and gossip by package agent, and listeners and TLS by packages authn and node. The package
// has no key schema of its own. docs/compat/consul.md lists the supported endpoints.
//
// # Invariants
//
//   - Every read response has the headers X-Consul-Index (never 0), X-Consul-KnownLeader and
//     X-Consul-LastContact.
//   - catalog/service and health/service return the instances of a service in the same order: by
//     node, then by service ID.
//   - No parameter or field is silently ignored: it either takes effect or causes an error. The
//     error for an unsupported Consul feature names the feature.
//   - Request bodies are limited in size. Blocking queries last at most wait + wait/16, and their
//     number is limited per client.
//   - A token (?token=, X-Consul-Token, Authorization) is never logged or echoed in a response.
//   - A KV value is never returned as a document that a browser would execute.
//
// # Lock order
//
// waiters.mu is a leaf lock.
package consulapi
