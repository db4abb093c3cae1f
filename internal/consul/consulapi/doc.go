// Package consulapi implements Consul's HTTP API.
//
// Requests are decoded as in Consul and passed to a Directory (KV store, catalog and sessions) or
// to the local agent. Responses use Consul's JSON, headers, status codes and error messages.
// The Directory enforces the permissions for its data, and implements indexes and blocking queries.
// This package enforces the permissions for the agent's own endpoints (permissions.go).
// Package agent implements health checks and gossip. Packages authn and node provide listeners and
// TLS. The package has no key schema of its own. docs/compat/consul.md lists the supported
// endpoints.
//
// # Invariants
//
//   - Every read response has the headers X-Consul-Index (never 0), X-Consul-KnownLeader and
//     X-Consul-LastContact.
//   - catalog/service and health/service return the instances of a service in the same order: by
//     node, then by service ID.
//   - Every parameter and field either takes effect or causes an error. Errors for unsupported
//     Consul features identify the feature.
//   - Request bodies are limited in size. Blocking queries last at most wait + wait/16, and their
//     number is limited per client.
//   - A token (?token=, X-Consul-Token, Authorization) is never logged or echoed in a response.
//   - A KV value is never returned as a document that a browser would execute.
//
// # Lock order
//
// waiters.mu is a leaf lock.
package consulapi
