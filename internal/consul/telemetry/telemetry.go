package telemetry

import (
	"cmp"
	"math"
	"net/http"
	"strings"
	"sync"
	"time"

	metrics "github.com/hashicorp/go-metrics"
	sink "github.com/hashicorp/go-metrics/prometheus"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"holdfast.dev/holdfast/internal/base/config"
)

// Aggregation intervals of the JSON format, as in Consul.
const (
	interval = 10 * time.Second
	kept     = time.Minute
)

// Metrics collects the metrics of one agent.
type Metrics struct {
	emit   *metrics.Metrics
	memory *metrics.InmemSink
	text   http.Handler // nil if the Prometheus format is disabled
	now    func() time.Time

	config   *metrics.Config
	exported sampler // nil if the Prometheus format is disabled
	mu       sync.RWMutex
	series   map[seriesID]*series
}

// New returns the metrics for the agent in this process. The gossip library supports only one sink
// per process, so gossip metrics go to the most recently created Metrics. The others function
// returns additional metrics to serve in the Prometheus format.
func New(c config.Telemetry, now func() time.Time, others func() []prometheus.Gatherer) (*Metrics, error) {
	m := &Metrics{memory: metrics.NewInmemSink(interval, kept), now: now, series: map[seriesID]*series{}}
	sinks := metrics.FanoutSink{nanFilter{m.memory}}
	if c.Retention > 0 {
		registry := prometheus.NewRegistry()
		s, err := sink.NewPrometheusSinkFrom(sink.PrometheusOpts{Expiration: c.Retention, Registerer: registry})
		if err != nil {
			return nil, err
		}
		sinks, m.exported = append(sinks, s), s
		m.text = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			all := append(prometheus.Gatherers{registry}, others()...)
			promhttp.HandlerFor(all, promhttp.HandlerOpts{ErrorHandling: promhttp.ContinueOnError}).ServeHTTP(w, r)
		})
	}
	o := metrics.DefaultConfig(cmp.Or(c.Prefix, "consul"))
	o.EnableHostname = !c.DisableHostname
	o.EnableRuntimeMetrics = false // this would start a goroutine that never exits; callers use Runtime instead
	o.AllowedPrefixes, o.BlockedPrefixes, o.FilterDefault = c.Allowed, c.Blocked, !c.OnlyAllowed
	m.config = o
	var err error
	m.emit, err = metrics.NewGlobal(o, sinks)
	return m, err
}

// Count adds n to a counter. Adding 0 creates the counter before the first event, so that an
// alerting rule can detect the first increase.
func (m *Metrics) Count(n int, name string) {
	m.record(seriesID{name: name, counter: true}, float32(n), func() []metrics.Label { return nil })
}

// Gauge sets a gauge. labels contains alternating names and values.
func (m *Metrics) Gauge(v float64, name string, labels ...string) {
	m.emit.SetPrecisionGaugeWithLabels(strings.Split(name, "."), v, pairs(labels))
}

// Since records the time elapsed since began in a timer, in milliseconds.
func (m *Metrics) Since(began time.Time, name string, labels ...string) {
	id := seriesID{name: name}
	if copy(id.labels[:], labels) < len(labels) {
		m.emit.AddSampleWithLabels(strings.Split(name, "."), m.millisecondsSince(began), pairs(labels))
		return
	}
	m.record(id, m.millisecondsSince(began), func() []metrics.Label { return pairs(labels) })
}

func (m *Metrics) millisecondsSince(began time.Time) float32 {
	return float32(m.now().Sub(began).Seconds() * 1000)
}

// Runtime emits memory, goroutine and garbage collection metrics.
func (m *Metrics) Runtime() { m.emit.EmitRuntimeStats() }

// HTTP implements consulapi.Metrics. As in Consul, an underscore replaces the key or service name
// in the path.
func (m *Metrics) HTTP(method, endpoint string, began time.Time) {
	m.record(seriesID{name: "api.http", labels: [4]string{method, endpoint}}, m.millisecondsSince(began), func() []metrics.Label {
		path := strings.ReplaceAll(strings.Trim(endpoint, "/"), "/", ".")
		if strings.HasSuffix(endpoint, "/") {
			path += "._"
		}
		return pairs([]string{"method", method, "path", path})
	})
}

// Summary implements consulapi.Metrics.
func (m *Metrics) Summary() (any, error) {
	shown, err := m.memory.DisplayMetrics(nil, nil)
	summary, ok := shown.(metrics.MetricsSummary)
	if !ok {
		return shown, err
	}
	m.mu.RLock()
	defer m.mu.RUnlock()
	for _, s := range m.series {
		s.addTo(&summary)
	}
	return summary, nil
}

// Text implements consulapi.Metrics.
func (m *Metrics) Text() http.Handler { return m.text }

func pairs(labels []string) (out []metrics.Label) {
	for i := 0; i+1 < len(labels); i += 2 {
		out = append(out, metrics.Label{Name: labels[i], Value: labels[i+1]})
	}
	return out
}

// nanFilter is a sink that drops NaN gauges, which JSON cannot represent. In the Prometheus format,
// NaN means that the value is unknown.
type nanFilter struct{ *metrics.InmemSink }

// SetPrecisionGaugeWithLabels implements metrics.PrecisionGaugeMetricSink. It keeps all gauges in
// one list, as Consul's clients expect.
func (s nanFilter) SetPrecisionGaugeWithLabels(key []string, v float64, labels []metrics.Label) {
	if !math.IsNaN(v) {
		s.SetGaugeWithLabels(key, float32(v), labels)
	}
}
