package standby

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/server/failover"
	"holdfast.dev/holdfast/internal/server/health"
)

// Status describes a standby. Its JSON field names are stable.
type Status struct {
	Standby  string    `json:"standby"`
	Cluster  string    `json:"cluster,omitempty"` // the followed cluster; empty until it has sent data
	From     []string  `json:"from"`
	State    string    `json:"state"`
	Reason   string    `json:"reason,omitempty"` // why the standby is waiting or has diverged
	Hint     string    `json:"hint,omitempty"`   // remedy for Reason
	Index    uint64    `json:"index"`            // index of the last applied entry
	Revision int64     `json:"revision"`
	Covered  time.Time `json:"covered,omitzero"` // the copy has all writes up to this time
	// Successor is the address and ID of another cluster that has taken over from the followed
	// cluster.
	Successor string `json:"successor,omitempty"`
	Copied    int64  `json:"copiedBytes,omitempty"`
	// Problems lists why the standby is not ready for a failover. Earlier releases omit the field.
	Problems []string `json:"problems"`
	// Advice lists recommendations about the keys on the standby's host. Follower.Status omits it.
	Advice []admintypes.StatusNeed `json:"advice,omitempty"`

	readOnly bool // the cluster is read-only according to the copy
	reserved bool // the cluster names this standby as its successor
}

// Values of Status.State.
const (
	StateConnecting = "connecting" // just started
	StateCopying    = "copying"    // receiving a full copy
	StateFollowing  = "following"  // receiving new writes
	StateWaiting    = "waiting"    // the cluster is unreachable or rejects the standby
	StateDiverged   = "diverged"   // the copy has diverged from the cluster's history
)

// maxLag is the maximum replication lag of a healthy standby.
const maxLag = 30 * time.Second

// Lags returns the problems implied by the standby's state and replication lag.
func (s *Status) Lags(now time.Time) (problems []string) {
	switch {
	case s.State == StateDiverged:
		problems = append(problems, "the standby has stopped following: its copy has diverged from the cluster")
	case s.State == StateWaiting:
		problems = append(problems, "the standby is not connected to the cluster")
	case s.State != StateFollowing:
		problems = append(problems, "the standby is still "+s.State)
	case now.Sub(s.Covered) > maxLag:
		problems = append(problems, fmt.Sprintf("the copy is %s behind the cluster, or the clocks differ", now.Sub(s.Covered).Round(time.Second)))
	}
	if s.Successor != "" {
		problems = append(problems, "another cluster has taken over from the followed cluster")
	}
	return problems
}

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
func (f *Follower) Status() Status {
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

// assess is like Status, but includes the problems that a member with the same keys would report.
func (f *Follower) assess() Status {
	s := f.Status()
	for _, p := range f.dir.Keys().Problems() {
		if p.Reason == admintypes.SealRecoveryMissing { // the cluster still has the data
			s.Advice = append(s.Advice, admintypes.StatusNeed{What: p.Text, Remedy: p.Hint})
		} else if !strings.Contains(strings.Join(s.Problems, "\n"), p.Text) {
			s.Problems = append(s.Problems, strings.TrimSuffix(p.Text+"; "+p.Hint, "; "))
		}
	}
	return s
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
	registry.MustRegister(health.Collector(f.collect))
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

func (f *Follower) collect(w health.MetricWriter) {
	s := f.assess()
	w.Flag("holdfast_standby_connected", "Whether the standby is receiving data from its cluster.", s.State == StateFollowing || s.State == StateCopying)
	w.Flag("holdfast_standby_diverged", "Whether the standby has stopped because its copy has diverged from the cluster's history.", s.State == StateDiverged)
	w.Flag("holdfast_standby_superseded", "Whether another cluster has taken over from the followed cluster.", s.Successor != "")
	w.Gauge("holdfast_standby_covered_timestamp_seconds", "Unix time up to which the standby has all writes, or 0 before the first copy.", float64(max(s.Covered.Unix(), 0)))
	w.Gauge("holdfast_standby_revision", "The etcd revision of the standby's copy.", float64(s.Revision))
	w.Gauge("holdfast_standby_problems", "The number of problems that `holdfast follow status` lists.", float64(len(s.Problems)))
}
