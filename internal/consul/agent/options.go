package agent

import (
	"context"
	"io"
	"log/slog"
	"net"
	"time"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
)

// Directory gives an agent access to the replicated catalog, in this process or on a server over RPC. It is safe for concurrent use.
type Directory interface {
	// Discover proposes operations: either all are done, or the outcome says which ones failed.
	Discover(ctx context.Context, who policy.Principal, ops []catalog.Op) (catalog.Outcome, error)
	// Lookup answers one query, or waits for its answer to change.
	Lookup(ctx context.Context, who policy.Principal, r core.LookupRequest) (core.Answer, error)
}

// Store stores small named documents, in sealed form.
type Store interface {
	// Load returns a document; ok is false if there is none.
	Load(name string) (data []byte, ok bool, err error)
	// Save replaces a document; it is durable when Save returns.
	Save(name string, data []byte) error
	// Delete removes a document. It is no error if there is none.
	Delete(name string) error
}

// TLSTarget describes the server to which a check connects.
type TLSTarget struct {
	ServerName string   // for SNI and verification; empty: the host of the address
	SkipVerify bool     // accept every certificate
	Protocols  []string // ALPN, e.g. "h2"
}

// Options configure an agent. Node, Directory, Who, Store, Log, Now and Rand are required.
type Options struct {
	Node      catalog.Node // this node, as it is registered
	FormerIDs []string     // former ids of this node: the catalog may still have it under one of them
	Directory Directory
	Who       policy.Principal // the principal for reading and writing the catalog
	Store     Store
	Log       *slog.Logger
	Now       func() time.Time
	Rand      io.Reader // for ids, jitter and event ids

	Gossip *GossipOptions // nil: none

	Scripts      bool // enable_script_checks: all definitions may run commands
	LocalScripts bool // enable_local_script_checks: only the definitions in Services and Checks may run commands

	// Secure does the TLS handshake on a connection that a check has opened. nil: checks with TLS are refused.
	Secure func(ctx context.Context, c net.Conn, t TLSTarget) (net.Conn, error)

	// Services and Checks are the definitions of the configuration. They are not persisted; Reload replaces them.
	Services []ServiceDefinition
	Checks   []CheckDefinition

	SyncInterval   time.Duration // of the full comparison with the catalog, before scaling by the number of nodes; 0: 1 minute
	UpdateInterval time.Duration // check_update_interval: how long a changed output may wait if the status is the same; 0: it does not wait
	ReapInterval   time.Duration // how often the agent checks for critical services that have to be deregistered; 0: 30 seconds
	ScriptTimeout  time.Duration // for commands without a timeout of their own; 0: 30 seconds

	Server bool // this agent is a server, and its gossip tags say so
	// IsLeader reports whether the server of this agent is the leader. Then the agent reconciles gossip with the catalog. nil: never.
	IsLeader func() bool
	// RaftMembers returns the node names of the members of the Raft group, so that a server is not deregistered while it
	// has a vote. It is called only while IsLeader returns true. nil: no node is a server.
	RaftMembers func(ctx context.Context) ([]string, error)
}

// GossipOptions configure one agent's gossip in its datacenter.
type GossipOptions struct {
	Bind          string            // IP address to listen on, TCP and UDP
	Port          int               // 0: any that is free
	Advertise     string            // IP address for the other agents; empty: Bind
	AdvertisePort int               // 0: Port
	Key           []byte            // 16, 24 or 32 bytes for AES-GCM (ParseGossipKey); nil: the stored key of an earlier start
	Plaintext     bool              // allow plain text if there is no key; otherwise that is an error
	Tags          map[string]string // role, dc, id, port, vsn, cluster …; at most 512 bytes encoded
	StartJoin     []string          // addresses of which one must answer at start, or Run ends
	RetryJoin     []string          // addresses that are tried until one answers
	RetryInterval time.Duration     // 0: 30 seconds
	Rejoin        bool              // try the former members even after Leave
	quick         bool              // for tests: detect failures in fractions of a second

	// The following functions may be nil.
	Contacted func()                // called once, when the first attempt to join other agents has ended, with or without success
	Heard     func(Member)          // called with every claim about a member, also if gossip keeps another address for its name; must not block
	Leaving   func(context.Context) // called by Leave before the other agents are told
}

const (
	defaultSyncInterval  = time.Minute
	defaultReapInterval  = 30 * time.Second
	defaultScriptTimeout = 30 * time.Second
	defaultRetryInterval = 30 * time.Second
)
