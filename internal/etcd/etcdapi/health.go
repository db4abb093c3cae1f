package etcdapi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/state"
)

// healthTimeout limits health checks that involve other members, because probes have short
// timeouts. If there is no leader, the check fails immediately.
const healthTimeout = 3 * time.Second

// errNotReady is reported by health checks while the member is starting, even if it can already
// serve reads.
var errNotReady = fault.New(fault.Unavailable, "the member is not ready to serve")

// healthDisk is the readiness check that moves clients away from a member with a slow disk. It is
// not part of /livez or /health, because restarting the member would not make its disk faster. For
// the same reason, it passes until /readyz has succeeded once: kubeadm's startup probe uses /readyz.
const healthDisk core.HealthCheck = "disk_latency"

var errSlowDisk = errors.New("the disk is slow, and a majority of the members is faster")

// check runs one health check. It returns as soon as ctx is done, even if core is still waiting for
// the Raft log.
func (a *API) check(ctx context.Context, c core.HealthCheck) error {
	if c == healthDisk {
		if a.o.SlowDisk != nil && a.passedReadyz.Load() && a.o.SlowDisk() {
			return errSlowDisk
		}
		return nil
	}
	if c == core.HealthLinearizable && !a.isReady() {
		if _, lost := a.core.NoLeaderSince(); lost {
			return core.ErrNoLeader
		}
		return errNotReady
	}
	done := make(chan error, 1)
	a.goroutines.Go(func() { done <- a.core.Health(ctx, c) })
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// NewMetricsHandler returns the handler of a separate metrics listener: /metrics, /health, /livez,
// /readyz.
func (a *API) NewMetricsHandler() http.Handler {
	mux := http.NewServeMux()
	a.handleMetrics(mux)
	a.handleHealth(mux)
	return mux
}

func (a *API) handleMetrics(mux *http.ServeMux) {
	h := promhttp.HandlerFor(a.metrics.registry, promhttp.HandlerOpts{Registry: a.metrics.registry})
	mux.Handle("/metrics", promhttp.InstrumentMetricHandler(a.metrics.registry, h))
}

func (a *API) handleHealth(mux *http.ServeMux) {
	mux.HandleFunc("/health", get(a.serveHealth))
	a.handleChecks(mux, "livez", []core.HealthCheck{core.HealthSerializable})
	a.handleChecks(mux, "readyz", []core.HealthCheck{
		core.HealthCorruption, core.HealthSerializable, core.HealthLinearizable, core.HealthNonLearner, healthDisk})
}

// get wraps h to reject methods other than GET, as etcd does.
func get(h http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet {
			w.Header().Set("Allow", http.MethodGet)
			http.Error(w, "Method Not Allowed", http.StatusMethodNotAllowed)
			return
		}
		h(w, r)
	}
}

// querySet returns the non-empty values of a query parameter.
func querySet(r *http.Request, name string) map[string]bool {
	set := make(map[string]bool)
	for _, v := range r.URL.Query()[name] {
		if v != "" {
			set[v] = true
		}
	}
	return set
}

// serveHealth serves /health. It checks for alarms, verifies that the cluster has a leader, and
// performs a read. The parameter ?serializable=true restricts the checks to this member. The
// parameter ?exclude=NOSPACE ignores the specified alarm.
func (a *API) serveHealth(w http.ResponseWriter, r *http.Request) {
	reason := a.unhealthy(r.Context(), querySet(r, "exclude"), r.URL.Query().Get("serializable") == "true")
	body, err := json.Marshal(struct {
		Health string `json:"health"`
		Reason string `json:"reason"`
	}{fmt.Sprint(reason == ""), reason})
	if err != nil {
		http.Error(w, "internal error", http.StatusInternalServerError)
		return
	}
	if reason != "" {
		a.metrics.healthFailed.Inc()
		a.log.Warn("/health error", "reason", reason)
		http.Error(w, string(body), http.StatusServiceUnavailable)
		return
	}
	a.metrics.healthOK.Inc()
	if _, err := w.Write(body); err != nil {
		a.log.Debug("failed to write the /health response", "error", err)
	}
}

// unhealthy returns the reason why the member is unhealthy, using etcd's wording. It returns "" if
// the member is healthy.
func (a *API) unhealthy(ctx context.Context, exclude map[string]bool, serializable bool) string {
	ctx, cancel := context.WithTimeout(ctx, healthTimeout)
	defer cancel()
	for _, alarm := range a.o.Report().Alarms {
		if name := alarmType(alarm.Kind).String(); !exclude[name] {
			return "ALARM " + name
		}
	}
	check := core.HealthSerializable
	if !serializable {
		if _, lost := a.core.NoLeaderSince(); lost {
			return "RAFT NO LEADER"
		}
		check = core.HealthLinearizable
	}
	if err := a.check(ctx, check); err != nil {
		return "RANGE ERROR:" + clientErrorText(err)
	}
	return ""
}

// clientErrorText returns the text of err that a client may see.
func clientErrorText(err error) string {
	text := grpcError(err).Error()
	if _, desc, ok := strings.Cut(text, " desc = "); ok {
		return desc
	}
	return text
}

// failure returns the reason why a check failed, using etcd's wording.
func failure(c core.HealthCheck, err error) string {
	switch {
	case c == core.HealthCorruption && errors.Is(err, state.ErrCorrupt):
		return "alarm activated: CORRUPT"
	case c == core.HealthNonLearner && errors.Is(err, fault.ErrLearner):
		return "not supported for learner"
	case errors.Is(err, errSlowDisk):
		return err.Error()
	}
	return clientErrorText(err)
}

// handleChecks registers /kind, which runs all checks except those listed in ?exclude=, and
// /kind/CHECK for each individual check.
func (a *API) handleChecks(mux *http.ServeMux, kind string, checks []core.HealthCheck) {
	mux.HandleFunc("/"+kind, get(func(w http.ResponseWriter, r *http.Request) {
		exclude := querySet(r, "exclude")
		run := make([]core.HealthCheck, 0, len(checks))
		for _, c := range checks {
			if exclude[string(c)] {
				delete(exclude, string(c))
			} else {
				run = append(run, c)
			}
		}
		if len(exclude) > 0 {
			a.log.Warn("some health checks cannot be excluded", "missing-health-checks", slices.Sorted(maps.Keys(exclude)))
		}
		a.serveChecks(w, r, kind, run)
	}))
	for _, c := range checks {
		mux.HandleFunc("/"+kind+"/"+string(c), get(func(w http.ResponseWriter, r *http.Request) {
			a.serveChecks(w, r, kind, []core.HealthCheck{c})
		}))
	}
}

func (a *API) serveChecks(w http.ResponseWriter, r *http.Request, kind string, checks []core.HealthCheck) {
	ctx, cancel := context.WithTimeout(r.Context(), healthTimeout)
	defer cancel()
	var report strings.Builder
	failed := false
	for _, c := range checks {
		outcome, value := "success", 1.0
		if err := a.check(ctx, c); err != nil {
			outcome, value, failed = "error", 0, true
			fmt.Fprintf(&report, "[-]%s failed: %s\n", c, failure(c, err))
		} else {
			fmt.Fprintf(&report, "[+]%s ok\n", c)
		}
		a.metrics.healthGauge.WithLabelValues(kind, string(c)).Set(value)
		a.metrics.healthCount.WithLabelValues(kind, string(c), outcome).Inc()
	}
	if failed {
		a.log.Warn("Health check error", "path", r.URL.Path, "reason", report.String())
		http.Error(w, report.String(), http.StatusServiceUnavailable)
		return
	}
	if r.URL.Path == "/readyz" {
		a.passedReadyz.Store(true)
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	text := "ok\n"
	if r.URL.Query().Has("verbose") {
		text = report.String() + text
	}
	if _, err := w.Write([]byte(text)); err != nil {
		a.log.Debug("failed to write a health check response", "error", err)
	}
}
