package adminclient

import (
	"context"
	"errors"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
)

// RequestAsWorkload gets a certificate with an OIDC token from the cluster of an origin, or from its successor.
func RequestAsWorkload(ctx context.Context, env authn.Env, o pkitypes.Origin, b admintypes.RequestBody) (*admintypes.SignAnswer, error) {
	_, o, err := Locate(ctx, env, o)
	if err != nil {
		return nil, err
	}
	answer := new(admintypes.SignAnswer)
	return answer, NewRenewer(env, o).members.call(ctx, publicRequest(admintypes.PathRequest, b, answer))
}

// Request gets a certificate with a request token, at the endpoints that the token names, as a Client does. A server has to authenticate with a
// certificate under the root that the token pins.
func Request(ctx context.Context, env authn.Env, token certs.Token, b admintypes.RequestBody) (*admintypes.SignAnswer, error) {
	c := New(Options{Endpoints: token.Endpoints, Env: env})
	c.pins, b.Token = token.PinsRoot, token.Text()
	answer := new(admintypes.SignAnswer)
	err := c.call(ctx, publicRequest(admintypes.PathRequest, b, answer))
	var none unanswered
	if errors.As(err, &none) {
		err = fault.Advise(err, errNoAnswer.WithHint("the token names the members' public ports, and the root of the cluster when it was made: does one run, can this host reach it, and was that root replaced since (holdfast rotate ca)? Then an admin has to make another token"))
	}
	return answer, err
}
