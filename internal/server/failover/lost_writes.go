package failover

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/store/caspace"
)

// The cluster on the other side of an unplanned failover may have acknowledged revocations that this
// cluster lacks. Making that cluster read-only does not change this, so the status reports the loss
// until an admin accepts it.

// lostKey is separate from the successionRow, which a restore discards and earlier releases rewrite.
var lostKey = caspace.SuccessionRow + "/lost"

const forgetRemedy = admintypes.RepeatLostChanges + ". Then run `holdfast standby forget former` against this cluster"

// lostCluster is a cluster that may have writes that this cluster lacks.
type lostCluster struct {
	Cluster   uint64    `json:"cluster"`
	Endpoints []string  `json:"endpoints"`
	Covered   time.Time `json:"covered,omitzero"` // see RemoteCluster.Covered
}

// lose adds f to Lost, unless an earlier loss of its writes is listed.
func (r *successionRow) lose(f RemoteCluster) {
	if !slices.ContainsFunc(r.Lost, func(l lostCluster) bool { return l.Cluster == f.Cluster }) {
		r.Lost = append(r.Lost, lostCluster{f.Cluster, f.Addresses(), f.Covered})
	}
}

func (r *successionRow) acceptLoss(cluster uint64) {
	r.Lost = slices.DeleteFunc(r.Lost, func(l lostCluster) bool { return l.Cluster == cluster })
}

// stopped records that a cluster in Formers no longer accepts writes. An admin who has abandoned that
// cluster has already given up its writes.
func (r *successionRow) stopped(cluster uint64) {
	if i := r.find(cluster); i >= 0 && !slices.Contains(r.Abandoned, cluster) {
		r.lose(r.Formers[i])
	}
	r.drop(cluster)
}

// assessLosses adds the losses to s, unless a successor has inherited them. Their reason is not
// that of problem.FormerCluster, which would keep an earlier release from fencing this cluster.
func (r *successionRow) assessLosses(s *admintypes.Status) {
	if s.ReadOnly != nil && s.ReadOnly.Successor != "" {
		return
	}
	remedy := forgetRemedy
	if len(r.Formers) > 0 {
		var ids []string
		for _, f := range r.Formers {
			ids = append(ids, admintypes.HexID(f.Cluster))
		}
		remedy += ", but only once these clusters are read-only or permanently gone: " + strings.Join(ids, ", ")
	}
	for _, l := range r.Lost {
		if i := r.find(l.Cluster); i >= 0 && !r.Formers[i].Dismissed {
			continue // already a problem
		}
		what := fmt.Sprintf("revoked access may work again, because this cluster lacks any writes that cluster %s (%s) accepted", admintypes.HexID(l.Cluster), strings.Join(l.Endpoints, ","))
		if !l.Covered.IsZero() {
			what += " after " + l.Covered.UTC().Format(time.RFC3339)
		}
		s.Report(problem.WritesLost, what, remedy)
	}
}
