// Package agentapi implements the RPC between client agents, which hold no replicated state, and
// servers. The RPC covers catalog and KV queries and writes, session renewal, listing the servers,
// ACL requests, resolving tokens, and join requests from new servers.
//
// Server handles connections that its caller has accepted and authenticated. Client calls one of
// several servers over connections that its caller dials. Client and Server use HTTP/2 with
// hand-written binary bodies (docs/formats/agent-rpc.md). Package authn implements TLS and
// authentication, package core enforces permissions, and package agent implements gossip.
//
// # Invariants
//
//   - A connection whose principal is policy.Nobody is rejected before any body is read.
//   - Request and response sizes, concurrent requests and blocking queries are bounded. Length
//     fields on the wire are checked against the bytes received.
//   - If a caller disconnects, the server cancels its query.
//   - A write that may have reached a server is never retried, and fails with ErrUnknownOutcome. A
//     query is retried on another server.
//   - A stale read goes to a server without a leader only if no server is known to be working. The
//     failures of calls that need a leader never delay it.
//   - A call carries the caller's token. The server's ACL mode decides whether the token matters.
//   - Errors are sent with their kind, reason and hint. The text of an internal error is not sent.
//
// # Lock order
//
// generations.mu is acquired before conns.mu. All other locks are leaf locks.
package agentapi

import "holdfast.dev/holdfast/internal/base/fault"

// Protocol is the ALPN name of this RPC. RPC connections begin with the HTTP/2 preface. On a port
// without TLS, the first byte distinguishes RPC connections from peer connections.
const Protocol = "holdfast-agent/1"

// Errors of the RPC layer. Calls can also return errors from package core and the packages below
// it.
var (
	ErrNoServers       = fault.New(fault.Unavailable, "No known Consul servers").WithHint("specify a server with -retry-join (retry_join) and check `consul members`; start the first server of a cluster with -bootstrap")
	ErrUnknownOutcome  = fault.New(fault.Unavailable, "the connection to the server broke: the write may or may not have happened").WithHint("check whether the write was applied before retrying")
	ErrNoAnswer        = fault.New(fault.Unavailable, "no server responded in time")
	ErrRefused         = fault.New(fault.Unavailable, "the servers rejected this agent's TLS connection")
	ErrUntrustedServer = fault.New(fault.Unavailable, "this agent does not trust the servers' certificates")
	ErrUnauthenticated = fault.New(fault.Unauthenticated, "the connection is not authenticated")
	ErrBusy            = fault.New(fault.Exhausted, "too many requests from agents")
	ErrMalformed       = fault.New(fault.Invalid, "malformed agent request")
	ErrTooLarge        = fault.New(fault.Invalid, "agent request or answer is too large")
	ErrStopping        = fault.New(fault.Unavailable, "server is stopping")
	ErrNotMember       = fault.New(fault.Unavailable, "this server belongs to no cluster yet")
	ErrNoJoin          = fault.New(fault.Unsupported, "this server does not accept join requests")
	ErrBadAnswer       = fault.New(fault.Unavailable, "the server sent an invalid agent RPC response")
	ErrNotAllowed      = fault.New(fault.Denied, "a client agent serves only callers with full permissions")
)
