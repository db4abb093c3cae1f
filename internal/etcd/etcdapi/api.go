package etcdapi

import (
	"context"
	"errors"
	"log/slog"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"

	"holdfast.dev/holdfast/internal/base/budget"
	"holdfast.dev/holdfast/internal/base/limits"
	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// Versions that this build reports. The server version is that of etcd's API module in go.mod.
const (
	ServerVersion  = "3.7.5"
	ClusterVersion = "3.7.0"
	StorageVersion = "3.7.0"
)

// Default values of Options, which match etcd's defaults.
const (
	DefaultMaxRequestBytes   = 1536 << 10
	DefaultMaxTxnOps         = 128
	DefaultKeepaliveMinTime  = 5 * time.Second
	DefaultKeepaliveInterval = 2 * time.Hour
	DefaultKeepaliveTimeout  = 20 * time.Second
	DefaultWarnAfter         = 300 * time.Millisecond
)

// maxHeaderBytes limits the size of a call's metadata. The auth token is usually its largest part.
const maxHeaderBytes = 64 << 10

// Options configure an API. Core, Principal, Report and Logger are required. For all other fields,
// the zero value selects etcd's default.
type Options struct {
	Core *core.Core
	// Principal returns the principal of the connection that a call's context belongs to
	// (authn.PrincipalFromContext).
	Principal func(context.Context) policy.Principal
	// Report returns the member's status without checking permissions. It is used for metrics and
	// health checks.
	Report func() core.Status
	// SlowDisk reports whether this member's disk is slow while a majority of the members is
	// faster. It must not block. If it is nil, the disk's readiness check always passes.
	SlowDisk func() bool
	Logger   *slog.Logger
	Now      func() time.Time // defaults to time.Now

	MaxRequestBytes      int
	MaxTxnOps            int
	MaxConcurrentStreams uint32 // per connection
	KeepaliveMinTime     time.Duration
	KeepaliveInterval    time.Duration
	KeepaliveTimeout     time.Duration
	WarnAfter            time.Duration // threshold for logging slow calls; negative disables the log
	DetailedMetrics      bool          // latency histograms for each method

	// Tracer creates spans for unary calls. If it is nil, tracing is disabled.
	Tracer Tracer

	// Opened is closed when the member is ready to serve. Until then, calls block and only health
	// checks and metrics are served. If Opened is nil, the member is ready immediately.
	Opened <-chan struct{}

	// Budget limits the memory used by large responses. If it is nil, the API creates its own
	// budget.
	Budget *budget.Budget
	// Turns is the queue that Core uses for expensive work. The API only reports its metrics.
	Turns *turns.Queue
	// Reader returns the connection of a call. The connection is closed if its client stops reading
	// a large response while other calls are waiting for memory. If Reader is nil, such connections
	// stay open.
	Reader func(context.Context) budget.Reader

	// SnapshotStallTimeout is how long a client may stop reading a snapshot before the stream is
	// aborted. The limit is needed because obsolete files stay on disk while a snapshot is open.
	// The default is one minute.
	SnapshotStallTimeout time.Duration

	// NotServingOnDefrag makes the gRPC health service report NOT_SERVING while Defragment runs
	// (etcd's feature gate StopGRPCServiceOnDefrag).
	NotServingOnDefrag bool
}

// Tracer creates trace spans for calls.
type Tracer interface {
	// Begin starts the span of a call. get looks up a value in the call's metadata, which may carry
	// the client's trace context. The span ends when end is called with the call's error.
	Begin(ctx context.Context, name string, get func(key string) string) (_ context.Context, end func(error))
}

// API implements the etcd v3 API on top of a core.Core. Its methods are safe for concurrent use.
type API struct {
	o        Options
	core     *core.Core
	log      *slog.Logger
	metrics  *metrics
	health   *health.Server
	services []service
	methods  map[string]*method // by full name: /service/method

	open           atomic.Bool // set once Opened is closed
	passedReadyz   atomic.Bool // see healthDisk
	received, sent atomic.Uint64
	goroutines     sync.WaitGroup
	ended          context.Context // canceled by Wait, because a websocket outlives the server that accepted it
	end            context.CancelFunc
	webGRPC        sync.Once // logs the slow path once
}

// service is one gRPC service and its implementation.
type service struct {
	desc *grpc.ServiceDesc
	impl any
}

// New returns an API backed by o.Core.
func New(o Options) (*API, error) {
	if o.Core == nil || o.Principal == nil || o.Report == nil || o.Logger == nil {
		return nil, errors.New("etcdapi: Core, Principal, Report and Logger must be set")
	}
	o.setDefaults()
	a := &API{o: o, core: o.Core, log: o.Logger, health: health.NewServer(), methods: make(map[string]*method)}
	a.open.Store(o.Opened == nil)
	a.ended, a.end = context.WithCancel(context.Background())
	a.health.SetServingStatus("", healthpb.HealthCheckResponse_SERVING)
	a.services = a.allServices()
	for _, s := range a.services {
		for i := range s.desc.Methods {
			a.addMethod(s.desc.ServiceName, s.desc.Methods[i].MethodName, "unary")
		}
		for i := range s.desc.Streams {
			d := &s.desc.Streams[i]
			kind := "server_stream"
			if d.ClientStreams {
				kind = "bidi_stream"
			}
			a.addMethod(s.desc.ServiceName, d.StreamName, kind)
		}
	}
	a.metrics = newMetrics(a)
	return a, nil
}

func (o *Options) setDefaults() {
	if o.Now == nil {
		o.Now = time.Now
	}
	if o.MaxRequestBytes <= 0 {
		o.MaxRequestBytes = DefaultMaxRequestBytes
	}
	if o.Budget == nil {
		o.Budget = budget.New(budget.Options{})
	}
	if o.SnapshotStallTimeout <= 0 {
		o.SnapshotStallTimeout = time.Minute
	}
	if o.MaxTxnOps <= 0 {
		o.MaxTxnOps = DefaultMaxTxnOps
	}
	if o.MaxConcurrentStreams == 0 {
		o.MaxConcurrentStreams = math.MaxUint32
	}
	if o.KeepaliveMinTime == 0 {
		o.KeepaliveMinTime = DefaultKeepaliveMinTime
	}
	if o.KeepaliveInterval == 0 {
		o.KeepaliveInterval = DefaultKeepaliveInterval
	}
	if o.KeepaliveTimeout == 0 {
		o.KeepaliveTimeout = DefaultKeepaliveTimeout
	}
	if o.WarnAfter == 0 {
		o.WarnAfter = DefaultWarnAfter
	}
}

// NewGRPCServer returns a gRPC server with every service registered. extra contains the transport
// credentials.
func (a *API) NewGRPCServer(extra ...grpc.ServerOption) *grpc.Server {
	opts := []grpc.ServerOption{
		grpc.ForceServerCodecV2(a.codec()),
		grpc.UnaryInterceptor(a.interceptUnary),
		grpc.StreamInterceptor(a.interceptStream),
		grpc.MaxRecvMsgSize(limits.Message(a.o.MaxRequestBytes)),
		grpc.MaxSendMsgSize(math.MaxInt32),
		grpc.MaxHeaderListSize(maxHeaderBytes),
		grpc.MaxConcurrentStreams(a.o.MaxConcurrentStreams),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: a.o.KeepaliveMinTime}),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: a.o.KeepaliveInterval, Timeout: a.o.KeepaliveTimeout}),
		grpc.WriteBufferSize(limits.WriteBuffer),
		grpc.NumStreamWorkers(limits.CallWorkers),
		grpc.StaticStreamWindowSize(limits.StreamWindow),
		grpc.StaticConnWindowSize(limits.ConnectionWindow),
	}
	s := grpc.NewServer(append(opts, extra...)...)
	for _, svc := range a.services {
		s.RegisterService(svc.desc, svc.impl)
	}
	return s
}

// Wait closes all websockets and waits for the goroutines started by calls to exit. Call it after
// the servers have stopped.
func (a *API) Wait() {
	a.end()
	a.goroutines.Wait()
}

func (a *API) codec() codec { return codec{received: &a.received, sent: &a.sent, panicked: a.panicked} }

// header returns a response header with the current revision, for responses that have no revision
// of their own.
func (a *API) header() header {
	h := a.core.Header(mvcc.SpaceEtcd)
	return header{cluster: h.Cluster, member: h.Member, revision: h.Revision, term: h.Term}
}

// headerAt returns a response header for the given revision. Zero means the current revision.
func (a *API) headerAt(revision int64) header {
	h := a.header()
	if revision != 0 {
		h.revision = revision
	}
	return h
}
