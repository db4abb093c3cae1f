package health

import (
	"context"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/server/failover"
	"holdfast.dev/holdfast/internal/store/state"
)

// assessStandbys adds the standbys to the status, along with any failover to or from this cluster.
func (o *Monitor) assessStandbys(ctx context.Context, s *admintypes.Status, r *state.ReadOnly) {
	if r != nil {
		s.ReadOnly = &admintypes.StatusReadOnly{Since: time.UnixMilli(r.Since).UTC(), Successor: r.Successor}
		need := admintypes.StatusNeed{Reason: needReadOnly, What: "the cluster has been read-only since " + s.ReadOnly.Since.Format(time.RFC3339), Remedy: "run `holdfast read-only off`"}
		if r.Successor != "" {
			need.What += ": another cluster has taken over at " + r.Successor
			need.Remedy = "point clients at that cluster and stop this cluster. To fail back, run `holdfast follow --replace` on the stopped members. If the other cluster is lost, run `holdfast read-only off`"
		}
		s.Needs = append(s.Needs, need)
	}
	failover.Succession{Member: o.Member}.Assess(ctx, s)
	if o.Backups == nil {
		return
	}
	list, err := o.Backups.Standbys(ctx)
	if err != nil {
		o.Env.Log.Warn("failed to read this cluster's standbys", "error", err)
		return
	}
	s.Standbys = list
	s.Needs = append(s.Needs, missingStandbys(list, o.Env.Now())...)
}

func missingStandbys(list []backuptypes.Standby, now time.Time) (needs []admintypes.StatusNeed) {
	for _, b := range list {
		if admintypes.StandbyMissing(b, now) {
			needs = append(needs, admintypes.StatusNeed{
				Reason: needStandby,
				What:   "the standby " + b.Name + " has not followed this cluster since " + b.Seen.Format(time.RFC3339),
				Remedy: "run `holdfast follow status` on its host to find the cause. If the standby is permanently gone, run `holdfast follow forget " + b.Name + "`",
			})
		}
	}
	return needs
}
