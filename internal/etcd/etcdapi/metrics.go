package etcdapi

import (
	"maps"
	"runtime"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"google.golang.org/grpc/codes"
)

// This file counts calls and exports the counts, along with core's statistics, under etcd's metric
// names.

// method holds the counters of one gRPC method. The counters are atomic integers, so counting a
// call costs only a few additions.
type method struct {
	service, short, kind string
	name                 string // full method name
	started              atomic.Uint64
	received, sent       atomic.Uint64                            // messages
	handled              [codes.Unauthenticated + 1]atomic.Uint64 // by code
	latency              prometheus.Histogram                     // nil unless Options.DetailedMetrics
}

func (a *API) addMethod(service, short, kind string) {
	m := &method{service: service, short: short, kind: kind, name: "/" + service + "/" + short}
	if a.o.DetailedMetrics {
		m.latency = prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "grpc_server_handling_seconds", Help: "Response latency of a gRPC call that the server has handled.",
			ConstLabels: prometheus.Labels{"grpc_type": kind, "grpc_service": service, "grpc_method": short},
			Buckets:     prometheus.DefBuckets,
		})
	}
	a.methods[m.name] = m
}

// maxClientVersions limits how many client versions are counted separately, because clients can
// send any text.
const maxClientVersions = 64

// clientCounts counts calls by the version that the client sends.
type clientCounts struct {
	mu     sync.Mutex // held while adding a version
	counts atomic.Pointer[map[string]*clientCount]
}

type clientCount struct{ unary, stream atomic.Uint64 }

func (c *clientCounts) count(stream bool, version string) {
	n := c.of(version)
	if stream {
		n.stream.Add(1)
	} else {
		n.unary.Add(1)
	}
}

func (c *clientCounts) of(version string) *clientCount {
	if n := (*c.counts.Load())[version]; n != nil {
		return n
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	known := *c.counts.Load()
	if len(known) >= maxClientVersions {
		version = "other"
	}
	if n := known[version]; n != nil {
		return n
	}
	grown := maps.Clone(known)
	n := new(clientCount)
	grown[version] = n
	c.counts.Store(&grown)
	return n
}

// metrics holds the registry of an API and the counters that are not specific to a method.
type metrics struct {
	a        *API
	registry *prometheus.Registry
	clients  clientCounts
	panics   atomic.Uint64
	slowGRPC atomic.Uint64 // gRPC calls that were served by net/http

	healthOK, healthFailed prometheus.Counter
	healthGauge            *prometheus.GaugeVec
	healthCount            *prometheus.CounterVec
}

func newMetrics(a *API) *metrics {
	m := &metrics{a: a, registry: prometheus.NewRegistry()}
	m.clients.counts.Store(&map[string]*clientCount{})
	m.healthOK = prometheus.NewCounter(prometheus.CounterOpts{
		Name: "etcd_server_health_success", Help: "The total number of successful health checks"})
	m.healthFailed = prometheus.NewCounter(prometheus.CounterOpts{
		Name: "etcd_server_health_failures", Help: "The total number of failed health checks"})
	m.healthGauge = prometheus.NewGaugeVec(prometheus.GaugeOpts{
		Name: "etcd_server_healthcheck", Help: "The result of each kind of healthcheck."}, []string{"type", "name"})
	m.healthCount = prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "etcd_server_healthchecks_total", Help: "The total number of each kind of healthcheck."}, []string{"type", "name", "status"})
	m.registry.MustRegister(m.healthOK, m.healthFailed, m.healthGauge, m.healthCount,
		collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}), m)
	for _, method := range a.methods {
		if method.latency != nil {
			m.registry.MustRegister(method.latency)
		}
	}
	return m
}

// Registry returns the registry for all of the member's metrics, so that a single endpoint serves
// them.
func (a *API) Registry() *prometheus.Registry { return a.metrics.registry }

// Describe sends no descriptors, because the set of metrics depends on the clients.
func (m *metrics) Describe(chan<- *prometheus.Desc) {}

// Collect sends the metrics that are not backed by Prometheus collectors.
func (m *metrics) Collect(out chan<- prometheus.Metric) {
	e := emitter{out}
	for _, method := range m.a.methods {
		m.collectMethod(e, method)
	}
	for version, n := range *m.clients.counts.Load() {
		for kind, v := range map[string]*atomic.Uint64{"unary": &n.unary, "stream": &n.stream} {
			if c := v.Load(); c > 0 {
				e.counter("etcd_server_client_requests_total", "The total number of client requests per client version.",
					c, "type", kind, "client_api_version", version)
			}
		}
	}
	e.counter("etcd_network_client_grpc_received_bytes_total", "The total number of bytes received from grpc clients.", m.a.received.Load())
	e.counter("etcd_network_client_grpc_sent_bytes_total", "The total number of bytes sent to grpc clients.", m.a.sent.Load())
	e.counter("holdfast_request_panics_total", "Total number of requests that caused a panic.", m.panics.Load())
	e.counter("holdfast_web_grpc_requests_total", "Total number of gRPC calls served through net/http because the client also offers http/1.1.", m.slowGRPC.Load())
	m.collectBudget(e)
	m.collectTurns(e)
	e.gauge("etcd_server_version", "Which version is running. 1 for 'server_version' label with current version.", 1, "server_version", ServerVersion)
	e.gauge("etcd_server_go_version", "Which Go version server is running with. 1 for 'server_go_version' label with current version.",
		1, "server_go_version", runtime.Version())
	e.gauge("etcd_cluster_version", "Which version is running. 1 for 'cluster_version' label with current cluster version", 1, "cluster_version", "3.7")
	m.collectCore(e)
}

func (m *metrics) collectMethod(e emitter, c *method) {
	labels := []string{"grpc_type", c.kind, "grpc_service", c.service, "grpc_method", c.short}
	e.counter("grpc_server_started_total", "Total number of RPCs started on the server.", c.started.Load(), labels...)
	e.counter("grpc_server_msg_received_total", "Total number of RPC stream messages received on the server.", c.received.Load(), labels...)
	e.counter("grpc_server_msg_sent_total", "Total number of gRPC stream messages sent by the server.", c.sent.Load(), labels...)
	for code := range c.handled {
		n := c.handled[code].Load()
		if n > 0 || code == int(codes.OK) {
			e.counter("grpc_server_handled_total", "Total number of RPCs completed on the server, regardless of success or failure.",
				n, append([]string{"grpc_code", codes.Code(code).String()}, labels...)...)
		}
	}
}

func (m *metrics) collectBudget(e emitter) {
	s := m.a.o.Budget.Stats()
	e.gauge("holdfast_answers_budget_bytes", "Total memory budget for large responses, in bytes.", float64(s.Bytes))
	e.gauge("holdfast_answers_bytes", "Memory held by large responses that are being built or have not been read yet, in bytes.", float64(s.Used))
	e.gauge("holdfast_answers_waiting", "Number of large responses waiting for memory.", float64(s.Waiting))
	e.counter("holdfast_answers_waited_total", "Total number of times that a large response had to wait for memory.", s.Waited)
	e.counter("holdfast_answers_cut_total", "Total number of clients disconnected for not reading a response while other responses needed its memory.", s.Cut)
}

func (m *metrics) collectTurns(e emitter) {
	s := m.a.o.Turns.Stats()
	e.gauge("holdfast_turns_running", "Number of expensive requests that are running.", float64(s.Running))
	e.gauge("holdfast_turns_waiting", "Number of expensive requests waiting for their turn.", float64(s.Waiting))
	e.counter("holdfast_turns_total", "Total number of turns that expensive requests have had.", s.Turns)
	e.counter("holdfast_turns_abandoned_total", "Total number of expensive requests whose callers gave up before the answer.", s.Abandoned)
}

// collectCore sends the member's status metrics. It does not check permissions.
func (m *metrics) collectCore(e emitter) {
	st := m.a.o.Report()
	e.gauge("etcd_server_id", "Server or member ID in hexadecimal format. 1 for 'server_id' label with current ID.",
		1, "server_id", strconv.FormatUint(st.Header.Member, 16))
	e.gauge("etcd_server_has_leader", "Whether or not a leader exists. 1 is existence, 0 is not.", boolFloat(st.Leader != 0))
	e.gauge("etcd_server_is_leader", "Whether or not this member is a leader. 1 if is, 0 otherwise.",
		boolFloat(st.Leader != 0 && st.Leader == st.Header.Member))
	e.gauge("etcd_server_is_learner", "Whether or not this member is a learner. 1 if is, 0 otherwise.", boolFloat(st.Learner))
	e.gauge("etcd_server_proposals_committed_total", "The total number of consensus proposals committed.", float64(st.RaftIndex))
	e.gauge("etcd_server_proposals_applied_total", "The total number of consensus proposals applied.", float64(st.AppliedIndex))
	e.gauge("etcd_server_quota_backend_bytes", "Current backend storage quota size in bytes.", float64(st.Quota))
	e.gauge("etcd_mvcc_db_total_size_in_bytes", "Total size of the underlying database physically allocated in bytes.", float64(st.DBSize))
	e.gauge("etcd_mvcc_db_total_size_in_use_in_bytes", "Total size of the underlying database logically in use in bytes.", float64(st.DBSizeInUse))
	e.counter("holdfast_refused_commands_total", "Total number of commands that all members rejected because they trigger a bug.", st.Refusals.Count)
	e.gauge("etcd_debugging_mvcc_current_revision", "The current revision of store.", float64(st.Header.Revision))
}

func boolFloat(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

// emitter sends constant metrics. Labels are pairs of name and value.
type emitter struct{ out chan<- prometheus.Metric }

func (e emitter) counter(name, help string, v uint64, labels ...string) {
	e.emit(prometheus.CounterValue, name, help, float64(v), labels)
}

func (e emitter) gauge(name, help string, v float64, labels ...string) {
	e.emit(prometheus.GaugeValue, name, help, v, labels)
}

func (e emitter) emit(t prometheus.ValueType, name, help string, v float64, labels []string) {
	names, values := make([]string, 0, len(labels)/2), make([]string, 0, len(labels)/2)
	for i := 0; i+1 < len(labels); i += 2 {
		names, values = append(names, labels[i]), append(values, labels[i+1])
	}
	metric, err := prometheus.NewConstMetric(prometheus.NewDesc(name, help, names, nil), t, v, values...)
	if err != nil {
		metric = prometheus.NewInvalidMetric(prometheus.NewDesc(name, help, nil, nil), err)
	}
	e.out <- metric
}
