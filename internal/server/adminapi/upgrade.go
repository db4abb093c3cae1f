package adminapi

import (
	"context"
	"fmt"
	"net/http"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/core"
)

// DescribeUpgrade converts u to its API representation. DescribeUpgrade returns nil if no upgrade
// is in progress.
func DescribeUpgrade(u core.Upgrade) *admintypes.UpgradeInfo {
	if u.Until.IsZero() && len(u.Waiting) == 0 {
		return nil
	}
	i := &admintypes.UpgradeInfo{Level: u.Level}
	if !u.Until.IsZero() {
		until := u.Until.UTC()
		i.Until = &until
	}
	for _, m := range u.Waiting {
		i.Waiting, i.Names = append(i.Waiting, fmt.Sprintf("%016x", m.ID)), append(i.Names, m.Name)
	}
	return i
}

// serveUpgrades registers the upgrade routes. The first requires permission to read the status, and
// the second requires an admin:
//
//	GET  upgrade          -> UpgradeStatus
//	POST upgrade/finish   -> UpgradeStatus: raises the feature level immediately
func serveUpgrades(mux *http.ServeMux, principal func(context.Context) policy.Principal, member func() (*core.Core, error)) {
	serve := func(pattern string, do func(context.Context, *core.Core, policy.Principal) (admintypes.UpgradeStatus, error)) {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			c, err := member()
			var answer admintypes.UpgradeStatus
			if err == nil {
				answer, err = do(r.Context(), c, principal(r.Context()))
			}
			answerJSON(w, answer, err)
		})
	}
	serve("GET "+admintypes.AdminPrefix+"upgrade", func(ctx context.Context, c *core.Core, who policy.Principal) (admintypes.UpgradeStatus, error) {
		s, err := c.Status(ctx, who)
		return admintypes.UpgradeStatus{FeatureLevel: s.FeatureLevel, Upgrade: DescribeUpgrade(s.Upgrade)}, err
	})
	serve("POST "+admintypes.AdminPrefix+"upgrade/finish", func(ctx context.Context, c *core.Core, who policy.Principal) (admintypes.UpgradeStatus, error) {
		level, err := c.Levels.FinishUpgrade(ctx, who)
		return admintypes.UpgradeStatus{FeatureLevel: level}, err
	})
}
