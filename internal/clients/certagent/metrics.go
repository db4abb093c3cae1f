package certagent

import (
	"context"
	"errors"
	"net"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
)

type metrics struct {
	registry *prometheus.Registry
	expiry   *prometheus.GaugeVec
	success  *prometheus.GaugeVec
	failures *prometheus.CounterVec
}

func newMetrics() *metrics {
	m := &metrics{
		registry: prometheus.NewRegistry(),
		expiry: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "holdfast_agent_certificate_expiry_timestamp_seconds", Help: "Expiry time of the certificate in a directory, in seconds since the Unix epoch.",
		}, []string{"dir"}),
		success: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "holdfast_agent_last_success_timestamp_seconds", Help: "Time when a step last succeeded or had nothing to do, in seconds since the Unix epoch.",
		}, []string{"dir", "step"}),
		failures: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "holdfast_agent_failures_total", Help: "Total number of failures of a step."}, []string{"dir", "step"}),
	}
	m.registry.MustRegister(m.expiry, m.success, m.failures)
	return m
}

// ServeMetrics serves /metrics until ctx is done.
func (a *Agent) ServeMetrics(ctx context.Context, l net.Listener) error {
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(a.metrics.registry, promhttp.HandlerOpts{}))
	s := &http.Server{Handler: mux, ReadHeaderTimeout: 5 * time.Second, WriteTimeout: 10 * time.Second}
	stop := context.AfterFunc(ctx, func() { s.Close() })
	defer stop()
	if err := s.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}
