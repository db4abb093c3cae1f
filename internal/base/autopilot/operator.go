package autopilot

import "holdfast.dev/holdfast/internal/base/fault"

// ErrOldLeader means that the leader runs a version without Autopilot.
var ErrOldLeader = fault.New(fault.Unsupported, "the leader runs an earlier version, which has no Autopilot").WithHint("finish the upgrade of the servers")

// Verb says what an admin wants.
type Verb string

// The verbs. They are part of the agent RPC.
const (
	ListPeers      Verb = "list-peers"
	ReadHealth     Verb = "health"
	GetConfig      Verb = "get-config"
	SetConfig      Verb = "set-config"
	RemovePeer     Verb = "remove-peer"
	TransferLeader Verb = "transfer-leader"
)

// Reads reports whether a request with this verb changes nothing.
func (v Verb) Reads() bool { return v == ListPeers || v == ReadHealth || v == GetConfig }

// Request is one request of `consul operator`, as an agent passes it to a server.
type Request struct {
	Verb        Verb
	Stale       bool    // ListPeers and GetConfig: answer without the leader
	ID, Address string  // RemovePeer and TransferLeader: the server, as ListPeers shows it
	Config      Config  // SetConfig
	CAS         *uint64 // SetConfig: write only if this is the current ModifyIndex
}

// Answer is the answer to a Request.
type Answer struct {
	Cluster Cluster         // the verbs that read
	Nodes   map[uint64]Node // ListPeers and ReadHealth: by Server.ID
	Done    bool            // SetConfig: false if CAS did not match
}

// Node is what gossip and the catalog know about a server.
type Node struct {
	ID      string // the node ID, or the member ID in hex if that is unknown
	Status  string // in gossip
	Version string
	Meta    map[string]string
}
