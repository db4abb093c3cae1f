package adminclient

import (
	"context"
	"errors"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
)

// RequestAsWorkload uses an OIDC token to obtain a certificate from the origin's cluster or its
// successor.
func RequestAsWorkload(ctx context.Context, env authn.Env, o pkitypes.Origin, b admintypes.RequestBody) (*admintypes.SignAnswer, error) {
	_, o, err := Locate(ctx, env, o)
	if err != nil {
		return nil, err
	}
	answer, err := api.RequestCertificate.Call(ctx, NewRenewer(env, o).members, b)
	return &answer, err
}

// Request uses a request token to obtain a certificate. Like a Client, Request tries the token's
// endpoints in order. A server must present a certificate that chains to the root pinned by the
// token. If the cluster has failed over, Request continues with its standbys.
func Request(ctx context.Context, env authn.Env, token certs.Token, b admintypes.RequestBody) (*admintypes.SignAnswer, error) {
	c := New(Options{Endpoints: token.Endpoints, Env: env})
	c.pins, b.Token = token.PinsRoot, token.Text()
	answer, err := api.RequestCertificate.Call(ctx, c, b)
	for range maxFailovers {
		if !errors.Is(err, pkitypes.ErrTakenOver) {
			break
		}
		trust, trustErr := api.Trust.At(b.Authority).Call(ctx, c, api.None{})
		if trustErr != nil || len(trust.Standbys) == 0 {
			break
		}
		c = New(Options{Endpoints: trust.Standbys, Env: env})
		c.pins = token.PinsRoot
		answer, err = api.RequestCertificate.Call(ctx, c, b)
	}
	if _, ok := errors.AsType[endpointErrors](err); ok {
		err = fault.Advise(err, errNoAnswer.WithHint("check that a member is running and that this host can reach the public ports listed in the token"+
			"\n  - after a failover, add --origin with the new cluster's renew.yaml"+
			"\n  - if the cluster's root was rotated after the token was created, ask an admin for a new token"))
	}
	return &answer, err
}
