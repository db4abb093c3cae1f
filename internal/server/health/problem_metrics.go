package health

import (
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
)

// collectStatus sends a metric for every reason, including zero counts, so that an alert rule can
// distinguish a healthy member from a member whose status is unavailable.
func collectStatus(w MetricWriter, s *admintypes.Status) {
	if s.Backups != nil {
		w.Flag("holdfast_backup_scheduled", "Whether the cluster has a backup schedule.", s.Backups.Schedule != nil)
	}
	counts := map[string]float64{}
	for _, need := range s.Needs {
		counts[need.Reason]++
	}
	for _, p := range problem.All() {
		if p.Severity != problem.Advice && p != problem.NoServers {
			w.Gauge(needsMetric, needsHelp, counts[p.Reason], "reason", p.Reason)
		}
	}
}

const needsMetric, needsHelp = "holdfast_needs", "The number of cluster-wide problems that `holdfast status` reports, by reason."

// NoServers sends holdfast_needs for a Consul agent without a member, which has only this reason.
func (w MetricWriter) NoServers(cutOff bool) {
	w.Flag(needsMetric, needsHelp, cutOff, "reason", problem.NoServers.Reason)
}
