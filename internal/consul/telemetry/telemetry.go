package telemetry

import (
	"cmp"
	"math"
	"net/http"
	"strings"
	"time"

	metrics "github.com/hashicorp/go-metrics"
	sink "github.com/hashicorp/go-metrics/prometheus"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"holdfast.dev/holdfast/internal/base/config"
)

// The intervals of the JSON form. They are Consul's.
const (
	interval = 10 * time.Second
	kept     = time.Minute
)

// Metrics collects the metrics of one agent.
type Metrics struct {
	emit   *metrics.Metrics
	memory *metrics.InmemSink
	text   http.Handler // nil: there is no form for Prometheus
	now    func() time.Time
}

// New returns the metrics of this process's agent. The gossip library reports to the ones that were made last, because it knows only one set in
// a process. others returns metrics of other kinds, which are served beside Consul's in the form for Prometheus.
func New(c config.Telemetry, now func() time.Time, others func() []prometheus.Gatherer) (*Metrics, error) {
	m := &Metrics{memory: metrics.NewInmemSink(interval, kept), now: now}
	sinks := metrics.FanoutSink{numbers{m.memory}}
	if c.Retention > 0 {
		registry := prometheus.NewRegistry()
		s, err := sink.NewPrometheusSinkFrom(sink.PrometheusOpts{Expiration: c.Retention, Registerer: registry})
		if err != nil {
			return nil, err
		}
		sinks = append(sinks, s)
		m.text = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			all := append(prometheus.Gatherers{registry}, others()...)
			promhttp.HandlerFor(all, promhttp.HandlerOpts{ErrorHandling: promhttp.ContinueOnError}).ServeHTTP(w, r)
		})
	}
	o := metrics.DefaultConfig(cmp.Or(c.Prefix, "consul"))
	o.EnableHostname = !c.DisableHostname
	o.EnableRuntimeMetrics = false // it would start a goroutine that never ends: Runtime is called instead
	o.AllowedPrefixes, o.BlockedPrefixes, o.FilterDefault = c.Allowed, c.Blocked, !c.OnlyAllowed
	var err error
	m.emit, err = metrics.NewGlobal(o, sinks)
	return m, err
}

// Count adds n to a counter. With 0 the counter exists before the first event, so that a rule can see it grow.
func (m *Metrics) Count(n int, name string) {
	m.emit.IncrCounter(strings.Split(name, "."), float32(n))
}

// Gauge sets a value. Labels are pairs of name and value.
func (m *Metrics) Gauge(v float64, name string, labels ...string) {
	m.emit.SetPrecisionGaugeWithLabels(strings.Split(name, "."), v, pairs(labels))
}

// Since adds the time since began to a timer, in milliseconds.
func (m *Metrics) Since(began time.Time, name string, labels ...string) {
	took := m.now().Sub(began)
	m.emit.AddSampleWithLabels(strings.Split(name, "."), float32(took.Seconds()*1000), pairs(labels))
}

// Runtime reports memory, goroutines and garbage collection.
func (m *Metrics) Runtime() { m.emit.EmitRuntimeStats() }

// HTTP implements consulapi.Metrics. Like Consul, it has an underscore in place of the name of a key or service.
func (m *Metrics) HTTP(method, endpoint string, began time.Time) {
	path := strings.ReplaceAll(strings.Trim(endpoint, "/"), "/", ".")
	if strings.HasSuffix(endpoint, "/") {
		path += "._"
	}
	m.Since(began, "api.http", "method", method, "path", path)
}

// Summary implements consulapi.Metrics.
func (m *Metrics) Summary() (any, error) { return m.memory.DisplayMetrics(nil, nil) }

// Text implements consulapi.Metrics.
func (m *Metrics) Text() http.Handler { return m.text }

func pairs(labels []string) (out []metrics.Label) {
	for i := 0; i+1 < len(labels); i += 2 {
		out = append(out, metrics.Label{Name: labels[i], Value: labels[i+1]})
	}
	return out
}

// numbers leaves out gauges that are not a number, which JSON cannot have. In the form for Prometheus they say that a value is not known.
type numbers struct{ *metrics.InmemSink }

// SetPrecisionGaugeWithLabels implements metrics.PrecisionGaugeMetricSink. It keeps all gauges in one list, as Consul's clients expect.
func (s numbers) SetPrecisionGaugeWithLabels(key []string, v float64, labels []metrics.Label) {
	if !math.IsNaN(v) {
		s.SetGaugeWithLabels(key, float32(v), labels)
	}
}
