package adminclient

import (
	"context"
	"fmt"
	"net/url"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
)

// Hashes fetches the checksums from every endpoint, because each member can report only its own. at
// specifies the revision to compare for each key space, and defaults to the latest revision.
func (c *Client) Hashes(ctx context.Context, at url.Values) ([]admintypes.HashesAnswer, error) {
	all := make([]admintypes.HashesAnswer, len(c.o.Endpoints))
	for i, e := range c.o.Endpoints {
		var err error
		if all[i], err = api.Hashes.Call(ctx, c.only(e), at); err != nil {
			return nil, advise(api.Hashes.Path, endpointErrors{{e, adviseRefused(err)}})
		}
		if len(all[i].Spaces) != len(all[0].Spaces) {
			return nil, fmt.Errorf("%s reports different key spaces than %s", e, c.o.Endpoints[0])
		}
	}
	return all, nil
}
