package adminclient

import (
	"context"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
)

// joinTimeout is how long a member may take to admit a new member, which requires several writes to
// the Raft log.
const joinTimeout = 30 * time.Second

// Join sends a join request to the endpoints in a token. Like a Client, Join tries each endpoint in
// order, at most once. A server must present a certificate that chains to the root pinned by the
// token.
func Join(ctx context.Context, env authn.Env, token certs.Token, r pkitypes.JoinRequest) (*pkitypes.JoinResponse, error) {
	c := New(Options{Endpoints: token.Endpoints, Env: env})
	c.timeout, c.pins = joinTimeout, token.PinsRoot
	answer, err := api.Join.Call(ctx, c, r)
	if err != nil {
		return nil, err
	}
	return &answer, nil
}

// Cluster returns the ID of the cluster that accepts new members at the token's endpoints. A
// restored cluster has the same root as the original but a different ID. Earlier releases do not
// report the ID.
func (c *Client) Cluster(ctx context.Context, token certs.Token) (uint64, error) {
	c.pins = token.PinsRoot
	answer, err := api.ClusterID.Call(ctx, c, api.None{})
	return answer.Cluster, err
}

// joinClusterTimeout is the timeout for JoinCluster. The target cluster may first have to wait for
// other joining members.
const joinClusterTimeout = 2 * time.Minute

// JoinCluster tells the responding member to join the cluster that issued the token. The member's
// current cluster must be unused.
func (c *Client) JoinCluster(ctx context.Context, token string) (admintypes.JoinedAnswer, error) {
	c.timeout = joinClusterTimeout
	return api.JoinCluster.Call(ctx, c, admintypes.JoinClusterRequest{Token: token})
}
