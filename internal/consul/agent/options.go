package agent

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"time"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/consul/agenttoken"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
)

// Directory gives an agent access to the replicated catalog, in this process or on a server over
// RPC. It is safe for concurrent use.
type Directory interface {
	// Discover proposes operations atomically. If the proposal is rejected, the outcome lists the
	// operations that failed.
	Discover(ctx context.Context, who policy.Principal, ops []catalog.Op) (catalog.Outcome, error)
	// Lookup runs a query, optionally blocking until its result changes.
	Lookup(ctx context.Context, who policy.Principal, r core.LookupRequest) (core.Answer, error)
}

// Store persists small named documents, encrypted at rest.
type Store interface {
	// Load returns a document. The ok result is false if the document does not exist.
	Load(name string) (data []byte, ok bool, err error)
	// Store replaces a document. The document is durable when Store returns.
	Store(name string, data []byte) error
	// Remove removes a document. Removing a missing document is not an error.
	Remove(name string) error
}

// TLSTarget describes the server to which a check connects.
type TLSTarget struct {
	ServerName string   // for SNI and verification; defaults to the host in the address
	SkipVerify bool     // accept any certificate
	Protocols  []string // ALPN, e.g. "h2"
}

// Options configure an agent. Node, Directory, Who, Store, Log, Now and Rand are required.
type Options struct {
	Node      catalog.Node // the node to register
	FormerIDs []string     // previous node IDs, which the catalog may still contain
	Directory Directory
	Who       policy.Principal // the principal for reading and writing the catalog
	// Tokens holds the agent's ACL tokens. If Tokens is nil, everything is synced as Who.
	Tokens *agenttoken.Slots
	// Identify returns the permissions of the token of an alias check. Tokens requires it.
	Identify func(ctx context.Context, who policy.Principal, serializable bool) (core.Caller, error)
	Store    Store
	Log      *slog.Logger
	Now      func() time.Time
	Rand     io.Reader // source of jitter and IDs, including event IDs

	Gossip *GossipOptions // nil disables gossip

	Scripts      bool // enable_script_checks: all definitions may run commands
	LocalScripts bool // enable_local_script_checks: only the definitions in Services and Checks may run commands

	// ConfineChecks protects the agent's host from the checks that callers other than admins
	// register. Such a check connects only to addresses that egress.Reachable allows, and its output
	// contains nothing that the target has sent.
	ConfineChecks bool
	reachable     func(netip.Addr) bool // for tests: replaces egress.Reachable when a check connects

	// Secure performs the TLS handshake on a connection opened by a check. If Secure is nil, TLS
	// checks are rejected.
	Secure func(ctx context.Context, c net.Conn, t TLSTarget) (net.Conn, error)

	// Services and Checks are the definitions from the configuration. These definitions are not
	// persisted and are replaced by Reload.
	Services []ServiceDefinition
	Checks   []CheckDefinition

	SyncInterval   time.Duration // time between full syncs, before scaling by cluster size; defaults to 1 minute
	UpdateInterval time.Duration // check_update_interval: how long to defer an output-only change; 0 syncs immediately
	ReapInterval   time.Duration // how often to look for critical services to deregister; defaults to 30 seconds
	ScriptTimeout  time.Duration // timeout for commands that do not set their own; defaults to 30 seconds

	Server bool // the agent is a server and advertises that in its gossip tags
	// IsLeader reports whether the local server is the leader. The agent on the leader
	// reconciles gossip members with the catalog. If IsLeader is nil, the agent never reconciles.
	IsLeader func() bool
	// IsDeputy reports whether the local server reconciles in place of a leader that does not
	// gossip. It requires IsLeader, and may be nil.
	IsDeputy func() bool
	// RaftMembers returns the node names of the Raft members, so that a server is not deregistered
	// while it is a voter. RaftMembers is called only on the leader or its deputy. If RaftMembers
	// is nil, no node is treated as a server.
	RaftMembers func(ctx context.Context) ([]string, error)
	// CutOff returns the nodes whose services the leader withdraws. It reads the local state, and
	// requires IsLeader. It may be nil.
	CutOff func(ctx context.Context) (CutOffNodes, error)
}

// GossipOptions configure gossip within the agent's datacenter.
type GossipOptions struct {
	Bind      string            // IP address to listen on, TCP and UDP
	Port      int               // 0 picks a free port
	Advertise string            // IP address advertised to other agents; defaults to Bind
	Key       []byte            // AES-GCM key of 16, 24 or 32 bytes (see ParseGossipKey); nil uses the stored key
	Plaintext bool              // allow unencrypted gossip instead of failing when there is no key
	Fetched   bool              // without a key, gossip with no other agent until SetKeyring provides the keys
	Tags      map[string]string // role, dc, id, port, vsn, cluster …; at most 512 bytes encoded
	RetryJoin []string          // addresses to retry until one responds
	// AutoJoin, if not nil, adds addresses to each attempt with RetryJoin, even if it returns an error.
	AutoJoin      func(context.Context) ([]string, error)
	RetryInterval time.Duration // defaults to 30 seconds
	Rejoin        bool          // rejoin previously known members even after Leave
	Pool          string        // agents gossip only if this label is equal; Consul has none
	// AcceptPlaintext and SendPlaintext negate encrypt_verify_incoming and encrypt_verify_outgoing.
	AcceptPlaintext, SendPlaintext bool
	Level                          GossipLevel // the level that SetGossipLevel set in an earlier run
	quick                          bool        // for tests: detect failures in fractions of a second
	noReconnect                    bool        // for tests: turn off serf's own reconnection

	// The following functions may be nil.
	OnFirstJoinAttempt func()                   // called once after the first join attempt, whether or not it succeeded
	OnMember           func(consultypes.Member) // called for every member announcement, even if gossip keeps another address for the name; must not block
	OnAnnouncement     func(string)             // called with the text of Announce, which is not authenticated; must not block
	OnLeave            func(context.Context)    // called by Leave before the other agents are notified
}

const (
	defaultSyncInterval  = time.Minute
	defaultReapInterval  = 30 * time.Second
	defaultScriptTimeout = 30 * time.Second
	defaultRetryInterval = 30 * time.Second
)
