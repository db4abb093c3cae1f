package adminapi

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/core"
)

// UpgradeInfo describes an upgrade in progress. Level is 0 if there is none.
type UpgradeInfo struct {
	Level   uint32     `json:"level,omitempty"`   // the new feature level
	Until   *time.Time `json:"until,omitempty"`   // until this time members can go back to the earlier version
	Waiting []string   `json:"waiting,omitempty"` // ids of members that have not published that they know the level
	Names   []string   `json:"names,omitempty"`   // their names, in the same order; empty for a member that has never started
}

// DescribeUpgrade translates u; nil if there is no upgrade in progress.
func DescribeUpgrade(u core.Upgrade) *UpgradeInfo {
	if u.Until.IsZero() && len(u.Waiting) == 0 {
		return nil
	}
	i := &UpgradeInfo{Level: u.Level}
	if !u.Until.IsZero() {
		until := u.Until.UTC()
		i.Until = &until
	}
	for _, m := range u.Waiting {
		i.Waiting, i.Names = append(i.Waiting, fmt.Sprintf("%016x", m.ID)), append(i.Names, m.Name)
	}
	return i
}

// UpgradeStatus is the feature level in force, and the upgrade in progress.
type UpgradeStatus struct {
	FeatureLevel uint32       `json:"featureLevel"`
	Upgrade      *UpgradeInfo `json:"upgrade,omitempty"`
}

// serveUpgrades adds the status for callers that may read it, and finish for admins:
//
//	GET  upgrade          -> UpgradeStatus
//	POST upgrade/finish   -> UpgradeStatus: the feature level is raised now
func serveUpgrades(mux *http.ServeMux, principal func(context.Context) policy.Principal, member func() (*core.Core, error)) {
	serve := func(pattern string, do func(context.Context, *core.Core, policy.Principal) (UpgradeStatus, error)) {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			c, err := member()
			var answer UpgradeStatus
			if err == nil {
				answer, err = do(r.Context(), c, principal(r.Context()))
			}
			answerJSON(w, answer, err)
		})
	}
	serve("GET "+AdminPrefix+"upgrade", func(ctx context.Context, c *core.Core, who policy.Principal) (UpgradeStatus, error) {
		s, err := c.Status(ctx, who)
		return UpgradeStatus{FeatureLevel: s.FeatureLevel, Upgrade: DescribeUpgrade(s.Upgrade)}, err
	})
	serve("POST "+AdminPrefix+"upgrade/finish", func(ctx context.Context, c *core.Core, who policy.Principal) (UpgradeStatus, error) {
		level, err := c.Levels.FinishUpgrade(ctx, who)
		return UpgradeStatus{FeatureLevel: level}, err
	})
}
