package adminclient

import (
	"context"
	"fmt"
	"net/url"

	"holdfast.dev/holdfast/internal/api/admintypes"
)

// Hashes fetches the checksums from every endpoint, because each member can report only its own. at
// specifies the revision to compare for each key space, and defaults to the latest revision.
func (c *Client) Hashes(ctx context.Context, at url.Values) ([]admintypes.HashesAnswer, error) {
	all, path := make([]admintypes.HashesAnswer, len(c.o.Endpoints)), "hashes"
	if len(at) > 0 {
		path += "?" + at.Encode()
	}
	for i, e := range c.o.Endpoints {
		if err := c.try(ctx, e, newClientRequest(path, nil, &all[i])); err != nil {
			return nil, advise(path, endpointErrors{{e, adviseRefused(err)}})
		}
		if len(all[i].Spaces) != len(all[0].Spaces) {
			return nil, fmt.Errorf("%s reports different key spaces than %s", e, c.o.Endpoints[0])
		}
	}
	return all, nil
}
