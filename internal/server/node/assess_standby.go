package node

import (
	"context"
	"time"

	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/store/state"
)

// StatusReadOnly says that the cluster refuses what clients want to change.
type StatusReadOnly struct {
	Since     time.Time `json:"since"`
	Successor string    `json:"successor,omitempty"` // where the cluster is that takes over; empty: none does
}

// standbyMissing is how long a standby may be away before status names it.
const standbyMissing = 5 * time.Minute

// assessStandbys adds to the status which standbys follow, and whether the cluster has taken over from another one, or another one from it.
func (o *overview) assessStandbys(ctx context.Context, s *Status, r *state.ReadOnly) {
	if r != nil {
		s.ReadOnly = &StatusReadOnly{Since: time.UnixMilli(r.Since).UTC(), Successor: r.Successor}
		need := StatusNeed{Reason: needReadOnly, What: "the cluster is read-only since " + s.ReadOnly.Since.Format(time.RFC3339), Remedy: "`holdfast read-only off`"}
		if r.Successor != "" {
			need.What += ": another one has taken over, at " + r.Successor
			need.Remedy = "let clients use that one, and stop this one. To fail back: `holdfast follow --replace` on the stopped members. If the other cluster is lost: `holdfast read-only off`"
		}
		s.Needs = append(s.Needs, need)
	}
	succession{o.disk, o.core}.assess(ctx, s)
	if o.backups == nil {
		return
	}
	list, err := o.backups.Standbys(ctx)
	if err != nil {
		o.disk.env.Log.Warn("the standbys of this cluster cannot be read", "error", err)
		return
	}
	s.Standbys = list
	s.Needs = append(s.Needs, missingStandbys(list, o.disk.env.Now())...)
}

func missingStandbys(list []backup.Standby, now time.Time) (needs []StatusNeed) {
	for _, b := range list {
		if now.Sub(b.Seen) > standbyMissing {
			needs = append(needs, StatusNeed{
				Reason: needStandby,
				What:   "the standby " + b.Name + " has not followed this cluster since " + b.Seen.Format(time.RFC3339),
				Remedy: "`holdfast follow status` on its host says why. If it is gone for good: `holdfast follow forget " + b.Name + "`",
			})
		}
	}
	return needs
}
