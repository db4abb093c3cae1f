package consulapi

import (
	"context"
	"crypto/x509"
	"io"
	"log/slog"
	"net/http"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/consul/agent"
	"holdfast.dev/holdfast/internal/consul/agentapi"
	"holdfast.dev/holdfast/internal/consul/agenttoken"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
)

// Directory provides access to the replicated catalog and KV store. It is implemented by
// core.Directory and by the RPC client that client agents use.
type Directory interface {
	Discover(ctx context.Context, who policy.Principal, ops []catalog.Op) (catalog.Outcome, error)
	Lookup(ctx context.Context, who policy.Principal, r core.LookupRequest) (core.Answer, error)
	RenewSession(ctx context.Context, who policy.Principal, id string) (catalog.Session, error)
	Servers(ctx context.Context, who policy.Principal) ([]core.Server, error)
	Identify(ctx context.Context, who policy.Principal, serializable bool) (core.Caller, error)
}

// Options configure an API. Directory, Agent, Principal, Rand and Log are required.
type Options struct {
	Directory Directory
	Agent     *agent.Agent
	// Principal returns the caller's principal, as authenticated by the listener.
	Principal func(ctx context.Context) policy.Principal
	// Caller, if not nil, returns the caller that the expensive work of a request counts toward.
	Caller func(ctx context.Context) turns.Caller
	// Admit, if not nil, can reject a caller before the endpoint runs, including endpoints that
	// never query the directory.
	Admit func(policy.Principal) error
	// Refused, if not nil, records that an endpoint of this agent denied a request.
	Refused func(who policy.Principal, action string, err error)
	// Approve has a server decide the operations that concern other agents. If Approve is nil, they
	// are denied.
	Approve agentapi.Approver
	// Tokens holds the agent's ACL mode and tokens. If ACLs are enabled, ACLs is required.
	Tokens *agenttoken.Slots
	ACLs   ACLs
	Rand   io.Reader // for session IDs and jitter
	Log    *slog.Logger

	Node       string // this agent's node name, which is the default for sessions
	NodeID     string
	Datacenter string // the only datacenter
	Version    string // reported by agent/self
	Server     bool   // this agent is a server

	// DefaultPolicy is the value of X-Consul-Default-ACL-Policy. Without ACLs, it is "allow" if all
	// clients have full permissions, or "deny" if permissions come from certificates. If
	// DefaultPolicy is empty, the header is omitted.
	DefaultPolicy string
	// Debug, if not nil, returns the DebugConfig for agent/self. The result must not contain
	// secrets.
	Debug func() map[string]any
	// Roots returns the root certificates for connect/ca/roots. If Roots is nil, Connect is
	// disabled.
	Roots func(ctx context.Context) (Roots, error)
	// Reload reloads the configuration, as SIGHUP does. If Reload is nil, reload requests are
	// rejected.
	Reload func(ctx context.Context) error
	// Snapshots saves and restores snapshots of the Consul state.
	Snapshots Snapshots
	// Operator serves operator/raft and operator/autopilot. If Operator is nil, operator requests
	// are rejected.
	Operator Operator
	// Keyring serves operator/keyring. If Keyring is nil, the endpoint is not supported.
	Keyring Keyring
	// AgentTLS serves AgentTLSPath. If AgentTLS is nil, the endpoint is not supported.
	AgentTLS AgentTLS
	// Stats, if not nil, adds entries to the Stats of agent/self.
	Stats func(stats map[string]map[string]string)
	// Metrics records and serves this agent's metrics. If Metrics is nil, requests to agent/metrics
	// are rejected.
	Metrics   Metrics
	Telemetry config.Telemetry // the settings of Metrics
	// Tracer, if not nil, creates a span for each request.
	Tracer Tracer
	// Left, if not nil, is called after agent/leave has removed the agent from the cluster. If Left
	// is nil, the process keeps running.
	Left func()

	// WarnAfter is the threshold for logging slow requests; see usage.Exchange.LogIfSlow.
	WarnAfter time.Duration

	// MaxWaiting limits the concurrent blocking queries per client, and MaxWaitingAll limits the
	// total across all clients. The defaults are 8192 and 65536.
	MaxWaiting    int
	MaxWaitingAll int
}

// Tracer creates trace spans for requests.
type Tracer interface {
	// Begin starts the span for a request. get looks up request headers, which may carry the
	// client's trace context. Calling end with the request's error finishes the span.
	Begin(ctx context.Context, name string, get func(key string) string) (_ context.Context, end func(error))
}

// Metrics records and serves the metrics of an agent.
type Metrics interface {
	// HTTP records one request. endpoint is the request path without the key or service name.
	HTTP(method, endpoint string, began time.Time)
	// Summary returns the most recent complete interval for the JSON format.
	Summary() (any, error)
	// Text returns the handler for the Prometheus format, or nil if that format is disabled.
	Text() http.Handler
}

// Roots holds the root certificates for verifying services.
type Roots struct {
	Certificates []*x509.Certificate
	Active       int    // index of the current signing root
	TrustDomain  string // host part of SPIFFE IDs
	Index        uint64 // changes when the roots change; at least 1
}

// Protocol limits. The values are Consul's defaults.
const (
	maxValue    = 512 << 10 // size of a value or a transaction body, in bytes
	maxBody     = 1 << 20   // size of any other body, in bytes
	smallBody   = 64 << 10  // size from which bodies are subject to the largeBodies limit
	maxOps      = 128       // operations per transaction
	maxWait     = 10 * time.Minute
	defaultWait = 5 * time.Minute

	largeBodies = 64               // large bodies that may be read concurrently
	bodyTimeout = 15 * time.Second // timeout for a large body to get a slot, and again for reading it
)

// API serves Consul's HTTP API.
type API struct {
	o        Options
	exact    map[string]*endpoint
	prefixes []*endpoint // longest path first
	waiters  waiters
	hidden   HiddenLog
	large    chan struct{} // semaphore for large bodies that are being read
}

// New returns an API with the options o.
func New(o Options) *API {
	if o.MaxWaiting == 0 {
		o.MaxWaiting = 8192
	}
	if o.MaxWaitingAll == 0 {
		o.MaxWaitingAll = 65536
	}
	a := &API{o: o, exact: map[string]*endpoint{}, large: make(chan struct{}, largeBodies)}
	a.waiters.byClient = map[string]int{}
	a.routes()
	return a
}

// Handler returns the HTTP handler for /v1/.
func (a *API) Handler() http.Handler { return http.HandlerFunc(a.serve) }
