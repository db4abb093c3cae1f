package cmdutil

import (
	"context"
	"fmt"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
)

// CheckNotFailedOver returns an error if a revocation was made on a cluster that has failed over to
// another cluster. Request failures are ignored, because the command may have revoked its own
// certificate.
func CheckNotFailedOver(ctx context.Context, t *Target) error {
	var trust pkitypes.Trust
	if Call(ctx, t, admintypes.PathOwnTrust, nil, &trust) != nil || !trust.TakenOver {
		return nil
	}
	return WithHint(
		fmt.Errorf("the revocation applies only to this cluster, which has failed over to cluster %s", trust.Successor),
		"repeat the command on that cluster; `holdfast status` shows its address",
	)
}
