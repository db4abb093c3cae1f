package node

import (
	"context"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/store/state"
)

// StatusReadOnly describes a read-only cluster, which rejects client writes.
type StatusReadOnly struct {
	Since     time.Time `json:"since"`
	Successor string    `json:"successor,omitempty"` // address of the cluster that took over, if any
}

// standbyMissing is how long a standby can be disconnected before the status reports it.
const standbyMissing = 5 * time.Minute

// assessStandbys adds the standbys to the status, along with any failover to or from this cluster.
func (o *overview) assessStandbys(ctx context.Context, s *Status, r *state.ReadOnly) {
	if r != nil {
		s.ReadOnly = &StatusReadOnly{Since: time.UnixMilli(r.Since).UTC(), Successor: r.Successor}
		need := StatusNeed{Reason: needReadOnly, What: "the cluster has been read-only since " + s.ReadOnly.Since.Format(time.RFC3339), Remedy: "run `holdfast read-only off`"}
		if r.Successor != "" {
			need.What += ": another cluster has taken over at " + r.Successor
			need.Remedy = "point clients at that cluster and stop this cluster. To fail back, run `holdfast follow --replace` on the stopped members. If the other cluster is lost, run `holdfast read-only off`"
		}
		s.Needs = append(s.Needs, need)
	}
	succession{o.disk, o.core}.assess(ctx, s)
	if o.backups == nil {
		return
	}
	list, err := o.backups.Standbys(ctx)
	if err != nil {
		o.disk.env.Log.Warn("failed to read this cluster's standbys", "error", err)
		return
	}
	s.Standbys = list
	s.Needs = append(s.Needs, missingStandbys(list, o.disk.env.Now())...)
}

// StandbyMissing reports whether the status lists b as a problem.
func StandbyMissing(b backuptypes.Standby, now time.Time) bool {
	return now.Sub(b.Seen) > standbyMissing
}

func missingStandbys(list []backuptypes.Standby, now time.Time) (needs []StatusNeed) {
	for _, b := range list {
		if StandbyMissing(b, now) {
			needs = append(needs, StatusNeed{
				Reason: needStandby,
				What:   "the standby " + b.Name + " has not followed this cluster since " + b.Seen.Format(time.RFC3339),
				Remedy: "run `holdfast follow status` on its host to find the cause. If the standby is permanently gone, run `holdfast follow forget " + b.Name + "`",
			})
		}
	}
	return needs
}
