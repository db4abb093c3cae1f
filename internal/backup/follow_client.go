package backup

import (
	"context"
	"io"
	"net/url"
	"strconv"

	"holdfast.dev/holdfast/internal/api/adminclient"
)

// FollowCluster copies the stream for a standby to w until ctx is done or the connection closes.
// See Service.Follow.
func FollowCluster(ctx context.Context, c *adminclient.Client, r FollowRequest, w io.Writer) error {
	return c.Copy(ctx, "follow?"+url.Values{
		"standby": {r.Standby}, "recipient": {r.Recipient}, "public": r.Public, "cluster": {strconv.FormatUint(r.Cluster, 10)},
		"after": {strconv.FormatUint(r.After.Index, 10)}, "term": {strconv.FormatUint(r.After.Term, 10)},
		"digest": {strconv.FormatUint(r.After.Digest, 10)}, "origin": {strconv.FormatUint(r.After.Origin, 10)},
	}.Encode(), func() (io.Writer, error) { return w, nil })
}
