// Package etcdapi serves the etcd v3 API: gRPC, its JSON gateway, health checks and metrics.
//
// The package translates etcd requests into calls to package core, and translates the results back,
// using the exact texts, codes, headers and bytes that etcd clients expect.
//
// The package identifies the caller, but leaves permission checks and key semantics to core, and
// does not access the layers below core. TLS and listeners belong to packages authn and node.
//
// # Invariants
//
//   - Every call reaches core with the connection's principal, as resolved by Identify. The gateway
//     runs the same handlers as gRPC, in process, with the same principal, limits and codec. There
//     is no separate code path.
//   - Only spanOf interprets etcd's range encoding. All other code uses spans.
//   - The hand-written codec and the protobuf library produce identical bytes. Differential and
//     fuzz tests verify this.
//   - A panic fails one request and never terminates the process. Clients never see the text of an
//     error that has no fault kind.
//   - The package does not log keys, values or user names.
//
// # Lock order
//
// watchSession.mu is the only lock. It is held while a response is written to the stream, but never
// during a call to core that waits for events.
//
// # Key schema
//
// The package has no key schema of its own. Election and Lock use the same keys as
// clientv3/concurrency: NAME "/" LEASE-IN-HEX.
package etcdapi
