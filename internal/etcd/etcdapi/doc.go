// Package etcdapi serves the etcd v3 API: gRPC, its JSON gateway, health checks and metrics.
//
// Job: translate etcd's requests into calls of core and the answers back, in the exact texts, codes, headers and bytes
// that etcd's clients match.
//
// Not its job: checking rights (core does; this package only identifies the caller), semantics of keys, TLS and listeners (authn and
// node), anything below core.
//
// Invariants:
//   - Every call reaches core with a principal: that of the connection, after Identify. The gateway runs the same
//     handlers as gRPC, in process, with the same principal, limits and codec; there is no second path.
//   - Only spanOf translates etcd's encoding of ranges; all other code uses spans.
//   - The hand-written codec and the protobuf library agree on every byte (differential and fuzz tests).
//   - A panic ends one request, never the process; clients never see the text of an error without a kind.
//   - This package logs no keys, values or user names.
//
// Lock order: watchSession.mu is the only lock. It is held while a response is written to the stream, but never during a call of core
// that waits for events.
//
// Key schema: none. Election and Lock use the same keys as clientv3/concurrency: NAME "/" LEASE-IN-HEX.
package etcdapi
