package health

import (
	"crypto/x509"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
)

// AssessStandby adds to s the problems that a member with the same keys and certificate would have.
// The certificate may be nil.
func AssessStandby(s admintypes.StandbyStatus, keys []admintypes.SealProblem, cert *x509.Certificate, now time.Time) admintypes.StandbyStatus {
	r := &memberReport{Keys: keys}
	if cert != nil {
		r.Certificates = []admintypes.StatusCertificate{{Side: "client", Use: "admin", NotBefore: cert.NotBefore, NotAfter: cert.NotAfter, RenewsItself: true}}
	}
	for _, p := range r.credentialProblems(now) {
		if p.Reason == problem.RecoveryCodeMissing.Reason { // the cluster still has the data
			s.Advice = append(s.Advice, admintypes.Need(problem.NoRecoveryCode, p.What, p.Remedy))
		} else if !strings.Contains(strings.Join(s.Problems, "\n"), p.What) {
			s.Problems = append(s.Problems, strings.TrimSuffix(p.What+"; "+p.Remedy, "; "))
		}
	}
	return s
}

// StandbyCollector returns the metrics of a standby.
func StandbyCollector(assess func() admintypes.StandbyStatus) prometheus.Collector {
	return Collector(func(w MetricWriter) {
		s := assess()
		w.Flag("holdfast_standby_connected", "Whether the standby is receiving data from its cluster.", s.State == admintypes.StateFollowing || s.State == admintypes.StateCopying)
		w.Flag("holdfast_standby_diverged", "Whether the standby has stopped because its copy has diverged from the cluster's history.", s.State == admintypes.StateDiverged)
		w.Flag("holdfast_standby_superseded", "Whether another cluster has taken over from the followed cluster.", s.Successor != "")
		w.Gauge("holdfast_standby_covered_timestamp_seconds", "Unix time up to which the standby has all writes, or 0 before the first copy.", float64(max(s.Covered.Unix(), 0)))
		w.Gauge("holdfast_standby_revision", "The etcd revision of the standby's copy.", float64(s.Revision))
		w.Gauge("holdfast_standby_problems", "The number of problems that `holdfast standby status` lists.", float64(len(s.Problems)))
	})
}
