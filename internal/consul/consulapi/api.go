package consulapi

import (
	"context"
	"crypto/x509"
	"io"
	"log/slog"
	"net/http"
	"time"

	"holdfast.dev/holdfast/internal/consul/agent"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
)

// Directory gives access to the replicated catalog and key-value store. core.Directory implements it, and so does the RPC client of agents
// without state.
type Directory interface {
	Discover(ctx context.Context, who policy.Principal, ops []catalog.Op) (catalog.Outcome, error)
	Lookup(ctx context.Context, who policy.Principal, r core.LookupRequest) (core.Answer, error)
	RenewSession(ctx context.Context, who policy.Principal, id string) (catalog.Session, error)
	Servers(ctx context.Context, who policy.Principal) ([]core.Server, error)
}

// Options configure an API. Directory, Agent, Principal, Rand and Log are required.
type Options struct {
	Directory Directory
	Agent     *agent.Agent
	// Principal returns the caller's principal, as the listener has identified it.
	Principal func(ctx context.Context) policy.Principal
	// Admit, if not nil, may refuse a caller before any endpoint runs, also one that asks the directory nothing.
	Admit func(policy.Principal) error
	Rand  io.Reader // for session IDs and jitter
	Log   *slog.Logger

	Node       string // this agent's node name, which is the default for sessions
	NodeID     string
	Datacenter string // the only one there is
	Version    string // for agent/self
	Server     bool   // this agent is a server

	// DefaultPolicy is the value of X-Consul-Default-ACL-Policy: "allow" if ACLs are off and all clients have full rights, "deny"
	// if rights come from certificates. If it is empty, the header is omitted.
	DefaultPolicy string
	// Debug returns the DebugConfig for agent/self; nil: none. It must not contain secrets.
	Debug func() map[string]any
	// Roots returns the root certificates of connect/ca/roots; nil: connect is off.
	Roots func(ctx context.Context) (Roots, error)
	// Reload reads the configuration again, as SIGHUP does; nil: refused.
	Reload func(ctx context.Context) error
	// Snapshots saves and restores everything at once.
	Snapshots Snapshots
	// Operator serves operator/raft and operator/autopilot; nil: they are refused.
	Operator Operator
	// Stats adds to the Stats of agent/self; nil: nothing is added.
	Stats func(stats map[string]map[string]string)
	// Metrics counts and serves what this agent does; nil: agent/metrics is refused.
	Metrics Metrics
	// Tracer makes spans of requests; nil: there are none.
	Tracer Tracer
	// Left is called after the agent has left the cluster because of agent/leave; nil: the process goes on.
	Left func()

	// MaxWaiting is the limit of blocking queries of one client, and MaxWaitingAll that of all clients; 0: 8192 and 65536.
	MaxWaiting    int
	MaxWaitingAll int
}

// Tracer makes spans of requests.
type Tracer interface {
	// Begin begins the span of a request. get returns a header, which may have the client's trace. The span ends when end is called with the
	// error of the request.
	Begin(ctx context.Context, name string, get func(key string) string) (_ context.Context, end func(error))
}

// Metrics has the metrics of an agent.
type Metrics interface {
	// HTTP counts one request. endpoint is its path without the name of a key or service.
	HTTP(method, endpoint string, began time.Time)
	// Summary returns the newest whole interval for the JSON form.
	Summary() (any, error)
	// Text serves the form for Prometheus; nil: it is switched off.
	Text() http.Handler
}

// Roots holds the root certificates for verifying services.
type Roots struct {
	Certificates []*x509.Certificate
	Active       int    // index of the one that signs now
	TrustDomain  string // host part of SPIFFE names
	Index        uint64 // changes when the roots change; at least 1
}

// Limits of the protocol. They are Consul's defaults.
const (
	maxValue   = 512 << 10 // bytes of a value, and of a transaction's body
	maxBody    = 1 << 20   // bytes of any other body
	smallBody  = 64 << 10  // bytes of a body that is read at once; the number of longer ones at the same time is limited
	maxOps     = 128       // operations of a transaction
	maxFilter  = 16 << 10  // bytes of a filter expression
	maxWait    = 10 * time.Minute
	waitUnsaid = 5 * time.Minute

	largeBodies = 64               // long bodies that are read at the same time
	bodyTime    = 15 * time.Second // how long a long body may wait for its turn, and then how long reading it may take
)

// API serves Consul's HTTP API.
type API struct {
	o       Options
	exact   map[string]*endpoint
	below   []*endpoint // longest path first
	waiters waiters
	large   chan struct{} // one token for each long body that is being read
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
	a.waiters.held = map[string]int{}
	a.routes()
	return a
}

// Handler returns the API as a handler for /v1/.
func (a *API) Handler() http.Handler { return http.HandlerFunc(a.serve) }
