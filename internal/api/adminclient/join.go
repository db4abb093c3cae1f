package adminclient

import (
	"context"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
)

// joinTimeout is how long a member may take to admit another one: it has to write to the log several times.
const joinTimeout = 30 * time.Second

// Join sends a join request to the endpoints in a token, as a Client does, to each at most once. A server has to authenticate with a
// certificate under the root that the token pins.
func Join(ctx context.Context, env authn.Env, token certs.Token, r pkitypes.JoinRequest) (*pkitypes.JoinAnswer, error) {
	c := New(Options{Endpoints: token.Endpoints, Env: env})
	c.timeout, c.pins = joinTimeout, token.PinsRoot
	answer := new(pkitypes.JoinAnswer)
	err := c.call(ctx, publicRequest(admintypes.PathJoin, r, answer))
	if err != nil {
		return nil, err
	}
	return answer, nil
}

// Cluster returns the id of the cluster that takes members in where a token leads. A restored cluster has the root of the former one, but another
// id. Earlier versions do not tell.
func (c *Client) Cluster(ctx context.Context, token certs.Token) (uint64, error) {
	c.pins = token.PinsRoot
	var answer admintypes.ClusterAnswer
	err := c.call(ctx, publicRequest(admintypes.PathJoin, nil, &answer))
	return answer.Cluster, err
}

// goOverTimeout is how long that may take: the other cluster may have to wait for other new members.
const goOverTimeout = 2 * time.Minute

// GoOver has the member that answers, whose cluster nobody has used, join the cluster that the token is of.
func (c *Client) GoOver(ctx context.Context, token string) (admintypes.JoinedAnswer, error) {
	c.timeout = goOverTimeout
	var answer admintypes.JoinedAnswer
	err := c.Call(ctx, admintypes.PathGoOver, admintypes.GoOverRequest{Token: token}, &answer)
	return answer, err
}
