package backup

import (
	"context"
	"io"

	"holdfast.dev/holdfast/internal/api"
)

// FollowCluster copies the stream for a standby to w until ctx is done or the connection closes.
// See Service.Follow.
func FollowCluster(ctx context.Context, c api.Caller, r FollowRequest, w io.Writer) error {
	return api.Follow.Copy(ctx, c, api.FollowQuery{
		Standby: r.Standby, Recipient: r.Recipient, Public: r.Public, Cluster: r.Cluster,
		After: r.After.Index, Term: r.After.Term, Digest: r.After.Digest, Origin: r.After.Origin,
	}, func() (io.Writer, error) { return w, nil })
}
