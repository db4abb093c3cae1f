// Package agentapi is the RPC between agents without state and servers: queries and writes of the catalog and the key-value store, the
// renewal of sessions, the list of servers, and the request of a new server to become a member.
//
// Job: Server answers on connections that its caller has accepted and authenticated. Client calls one of several servers over connections
// that its caller dials. Both ends use HTTP/2 with hand-written binary bodies (docs/formats/agent-rpc.md). Not its job: TLS and
// authentication (authn), rights (core), gossip (agent).
//
// Invariants:
//
//   - A connection whose principal is Nobody is refused before any body is read.
//   - Bodies, answers, running requests and blocking queries are bounded. Lengths on the wire are checked against the received
//     bytes.
//   - If a caller disconnects, the server cancels its query.
//   - A write is never repeated once it may have reached a server; the error is ErrUnknownOutcome then. A query is repeated at
//     another server.
//   - Errors are sent with kind, reason and hint; the text of an internal error is not sent.
//
// Lock order: Client.mu is a leaf.
package agentapi

import "holdfast.dev/holdfast/internal/base/fault"

// Protocol is the ALPN name of this RPC. Its connections begin with the preface of HTTP/2. So on a port without TLS the first byte
// distinguishes them from the peer protocol.
const Protocol = "holdfast-agent/1"

// The errors of the RPC itself. Calls can also return the errors of core and the packages below it.
var (
	ErrNoServers      = fault.New(fault.Unavailable, "No known Consul servers").WithHint("name a server with -retry-join (retry_join), and see `consul members`; the first server of a cluster has -bootstrap")
	ErrUnknownOutcome = fault.New(fault.Unavailable, "the connection to the server broke: the write may or may not have happened").WithHint("check by reading whether it happened before you repeat it")
	ErrNoAnswer       = fault.New(fault.Unavailable, "no server answered in time")
	ErrRefused        = fault.New(fault.Unavailable, "the servers refuse this agent's TLS connection")
	ErrDistrust       = fault.New(fault.Unavailable, "the certificates of the servers are not trusted here")
	ErrNobody         = fault.New(fault.Unauthenticated, "the connection is not authenticated")
	ErrBusy           = fault.New(fault.Exhausted, "too many requests of agents at once")
	ErrMalformed      = fault.New(fault.Invalid, "malformed agent request")
	ErrTooLarge       = fault.New(fault.Invalid, "agent request or answer is too large")
	ErrStopping       = fault.New(fault.Unavailable, "server is stopping")
	ErrNotMember      = fault.New(fault.Unavailable, "this server belongs to no cluster yet")
	ErrNoJoin         = fault.New(fault.Unsupported, "this server admits no members")
	ErrBadAnswer      = fault.New(fault.Unavailable, "the server's answer is not one of this protocol")
	ErrNotAllowed     = fault.New(fault.Denied, "an agent without state serves only callers with full rights")
)
