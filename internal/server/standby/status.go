package standby

import (
	"context"
	"crypto/x509"
	"errors"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/pemfile"
	"holdfast.dev/holdfast/internal/server/failover"
	"holdfast.dev/holdfast/internal/server/health"
)

// Messages for the problems that background tasks report.
const (
	problemSucceeded = "another standby has taken over"
	problemAccess    = "cannot keep the certificate and the roots up to date"
	problemStart     = "the member would fail to start after a failover"
	problemMetrics   = "cannot serve metrics"
	problemWithdraw  = "cannot make the cluster writable after an unfinished failover"
	problemAbandon   = "cannot tell the cluster about an abandoned failover"
	problemRefused   = "the cluster would refuse a failover to this standby"
	problemJoin      = "cannot join the cluster that took over"
)

// Status returns the standby's current status.
func (f *Follower) Status() admintypes.StandbyStatus {
	f.mu.Lock()
	defer f.mu.Unlock()
	s := f.status
	from := f.dir.From()
	s.From, s.Problems = from.Addresses(), append([]string{}, s.Lags(f.o.Env.Now())...)
	for _, task := range slices.Sorted(maps.Keys(f.problems)) {
		s.Problems = append(s.Problems, task+": "+f.problems[task])
	}
	return s
}

// assess is like Status, but includes the problems of the standby's keys and certificate.
func (f *Follower) assess() admintypes.StandbyStatus {
	return health.AssessStandby(f.Status(), f.dir.Keys().Problems(), readLeaf(f.dir.From().CertFile), f.o.Env.Now())
}

// readLeaf returns the first certificate in file, or nil; keepAccess reports unusable files. Unlike
// hostcert.Store, it does not complete a pending renewal, which would race with keepAccess.
func readLeaf(file string) *x509.Certificate {
	text, _ := userfile.ReadFile(file, pemfile.MaxSize)
	if chain, _ := pemfile.Certificates(text, pemfile.Known); len(chain) > 0 {
		return chain[0]
	}
	return nil
}

// setProblem records the result of a background task, and logs a new problem.
func (f *Follower) setProblem(task string, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err == nil {
		delete(f.problems, task)
		return
	}
	if _, known := f.problems[task]; !known {
		f.log.Warn(task, "error", err, "hint", fault.From(err).Hint)
	}
	f.problems[task] = oneLine(err)
}

func oneLine(err error) string { return strings.Join(strings.Fields(err.Error()), " ") }

// keepChecking periodically checks that the member would be able to start after a failover.
func (f *Follower) keepChecking(ctx context.Context) {
	for {
		err := f.dir.CheckStart(ctx)
		if ctx.Err() != nil {
			return
		}
		f.setProblem(problemStart, err)
		if err := f.dir.CheckAccepted(); !errors.Is(err, failover.ErrNoCopy) {
			f.setProblem(problemRefused, err)
		}
		pause := time.Minute
		if err != nil {
			pause = refreshRetry
		}
		if !wait.For(ctx, pause) {
			return
		}
	}
}

// keepMetrics serves /metrics on the member's metrics ports until ctx is canceled.
func (f *Follower) keepMetrics(ctx context.Context) {
	if len(f.o.Config.Listen.Metrics) == 0 {
		return
	}
	mux, registry := http.NewServeMux(), prometheus.NewRegistry()
	registry.MustRegister(health.StandbyCollector(f.assess))
	mux.Handle("GET /metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	for ctx.Err() == nil {
		serving := time.AfterFunc(retryPause, func() { f.setProblem(problemMetrics, nil) })
		err := f.dir.ServeMetrics(ctx, mux)
		serving.Stop()
		if !errors.Is(err, failover.ErrNoCopy) {
			f.setProblem(problemMetrics, err)
		}
		wait.For(ctx, retryPause)
	}
}
