package failover

import (
	"context"
	"fmt"
	"regexp"
	"strings"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
)

// Assess adds to s the cluster's predecessors, and any clusters that may still accept writes or have
// writes that this cluster lacks.
func (c Succession) Assess(ctx context.Context, s *admintypes.Status) error {
	row, _, err := c.load(ctx, true)
	s.Failover = &admintypes.StatusFailover{Fencing: err != nil}
	if err != nil {
		return err
	}
	if left := c.Left(); left != 0 {
		s.ReplacedMemberOf = admintypes.HexID(left)
	}
	for _, id := range row.Ancestors {
		s.TookOverFrom = append(s.TookOverFrom, admintypes.HexID(id))
	}
	row.assessRelatives(s)
	row.assessFormers(s)
	row.assessLosses(s)
	return nil
}

// assessFormers adds the clusters that this cluster has yet to make read-only.
func (r *successionRow) assessFormers(s *admintypes.Status) {
	for _, f := range r.Formers {
		at := strings.Join(f.Addresses(), ",")
		switch {
		case f.Rival != "":
			s.Failover.Fencing, s.Failover.Writable = true, append(s.Failover.Writable, admintypes.HexID(ParseSuccessor(f.Rival).Cluster))
			s.Report(problem.FormerCluster, "two clusters have taken over from the same cluster: this cluster and the cluster at "+f.Rival+". Clients may write to both",
				"choose one cluster and stop the other. On the remaining cluster, "+admintypes.RepeatLostChanges+". Then run `holdfast standby forget former` there")
		case strings.Contains(f.Refusal, errAbandoned.Reason): // every release stores the refusal as text
			s.Report(problem.FormerCluster, errAbandoned.Reason+", and the previous cluster ("+at+") is in use",
				"stop the members of this cluster, and point its clients at the previous cluster")
		case f.Refusal != "":
			s.Failover.Fencing = true
			s.Report(problem.FormerCluster, "the previous cluster is running, refuses to become read-only, and may accept writes: "+f.Refusal,
				"stop that cluster or run `holdfast read-only on` against it, and "+forgetRemedy)
		case f.Dismissed:
			s.Report(problem.SuccessorDismissed, fmt.Sprintf("cluster %s (%s) previously took over from this cluster and will be made read-only if it returns", admintypes.HexID(f.Cluster), at),
				"if it is permanently gone, "+forgetRemedy)
		default:
			s.Failover.Fencing = true
			s.Report(problem.FormerCluster, "the previous cluster ("+at+") has been unreachable since the failover; if it comes back, clients could still write to it",
				"this cluster will make the previous cluster read-only as soon as it responds\nif the previous cluster is permanently gone, "+forgetRemedy+
					"\nif the failover was a drill or a mistake, stop this member and run `holdfast standby abandon`")
		}
	}
}

var clusterIDs = regexp.MustCompile(`\b[0-9a-f]{16}\b`)

// factsOf returns the failover facts of another cluster. Earlier releases state them only in the
// sentences of their problems, and search for them in the sentences of this release.
func factsOf(s *admintypes.Status) (facts admintypes.StatusFailover) {
	if s.Failover != nil {
		return *s.Failover
	}
	for _, n := range s.Needs {
		facts.Fencing = facts.Fencing || n.Reason == problem.FormerCluster.Reason && !strings.Contains(n.What, errAbandoned.Reason)
		if n.Reason != problem.WritesLost.Reason {
			facts.Writable = append(facts.Writable, clusterIDs.FindAllString(n.What, -1)...)
		}
	}
	return facts
}
