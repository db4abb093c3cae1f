package autopilot

import "holdfast.dev/holdfast/internal/base/fault"

// ErrOldLeader means that the leader runs a release without Autopilot.
var ErrOldLeader = fault.New(fault.Unsupported, "the leader runs an earlier version, which has no Autopilot").WithHint("finish upgrading the servers")

// Verb is the operation that a Request asks for.
type Verb string

// Request verbs. Their values are part of the agent RPC protocol.
const (
	ListPeers      Verb = "list-peers"
	ReadHealth     Verb = "health"
	GetConfig      Verb = "get-config"
	SetConfig      Verb = "set-config"
	RemovePeer     Verb = "remove-peer"
	TransferLeader Verb = "transfer-leader"
)

// Reads reports whether the verb is read-only.
func (v Verb) Reads() bool { return v == ListPeers || v == ReadHealth || v == GetConfig }

// Request is a `consul operator` request, as forwarded by an agent to a server.
type Request struct {
	Verb        Verb
	Stale       bool    // ListPeers and GetConfig: respond without consulting the leader
	ID, Address string  // RemovePeer and TransferLeader: the server, as ListPeers shows it
	Config      Config  // SetConfig
	CAS         *uint64 // SetConfig: write only if this is the current ModifyIndex
}

// Answer is the response to a Request.
type Answer struct {
	Cluster Cluster         // set for read-only verbs
	Nodes   map[uint64]Node // ListPeers and ReadHealth: keyed by Server.ID
	Done    bool            // SetConfig: false if CAS did not match
}

// Node is what gossip and the catalog know about a server.
type Node struct {
	ID      string // the node ID, or the member ID in hex if that is unknown
	Status  string // gossip status
	Version string
	Meta    map[string]string
}
