package cmdutil

import (
	"context"
	"fmt"

	"holdfast.dev/holdfast/internal/api"
)

// CheckNotFailedOver returns an error if a revocation was made on a cluster that has failed over to
// another cluster. Request failures are ignored, because the command may have revoked its own
// certificate.
func CheckNotFailedOver(ctx context.Context, t *Target) error {
	trust, err := api.OwnTrust.Call(ctx, t, api.None{})
	if err != nil || !trust.TakenOver {
		return nil
	}
	return WithHint(
		fmt.Errorf("the revocation applies only to this cluster, which has failed over to cluster %s", trust.Successor),
		"repeat the command on that cluster; `holdfast status` shows its address",
	)
}
