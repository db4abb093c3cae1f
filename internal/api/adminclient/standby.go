package adminclient

import (
	"context"
	"errors"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
)

// ForgetStandby tells the cluster that a standby is permanently gone.
func (c *Client) ForgetStandby(ctx context.Context, name string) error {
	_, err := api.ForgetStandby.Call(ctx, c, admintypes.ForgetRequest{Standby: name})
	if errors.Is(err, admintypes.ErrNoFormer) { // a definitive result, even though Call went on to try the other members
		return admintypes.ErrNoFormer.WithHint("no action is needed on this cluster. After a failover, run the command against the cluster that took over")
	}
	return err
}

// SetReadOnly makes the cluster read-only or writable. If r.On is set, it returns the index of the
// last log entry that may have changed data.
func (c *Client) SetReadOnly(ctx context.Context, r admintypes.ReadOnlyChange) (index uint64, err error) {
	answer, err := api.SetReadOnly.Call(ctx, c, r)
	return answer.Index, err
}

// WithdrawFailover sends a change that has r.Withdraw set. A request can reach the cluster long
// after the call has returned, so it covers only the attempts that the cluster has already reported.
func (c *Client) WithdrawFailover(ctx context.Context, r admintypes.ReadOnlyChange) error {
	for r.Through = 1; ; {
		answer, err := api.SetReadOnly.Call(ctx, c, r)
		if err != nil || !answer.Stale {
			return err
		}
		r.Through = answer.Index
	}
}
