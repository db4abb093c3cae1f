package adminclient

import (
	"context"

	"holdfast.dev/holdfast/internal/api/admintypes"
)

// Seal sends a request about the keys of a data directory. Every operation except SealProgress may
// wait for a key provider, so the usual timeout applies only until the member is connected.
func (c *Client) Seal(ctx context.Context, r admintypes.SealRequest) (s admintypes.SealState, err error) {
	q := newClientRequest(admintypes.PathSeal, r, &s)
	q.long = r.Op != admintypes.SealProgress
	err = advise(admintypes.PathSeal, c.call(ctx, q))
	return s, err
}
