package adminapi

import (
	"encoding/hex"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
)

func serveGrants(m *mux) {
	serve(m, api.CreateGrant, (*call).createGrant)
	serve(m, api.ListGrants, inTurns(func(c *call, q api.GrantQuery) (pkitypes.GrantPage, error) {
		return deref(c.Authority.Grants.Grants(c.ctx, q.Authority, q.From))
	}))
	serve(m, api.RevokeGrant, func(c *call, _ api.Empty) (pkitypes.Grant, error) {
		return deref(c.Authority.Grants.RevokeGrant(c.ctx, c.who, c.id))
	})
	serve(m, api.RevokeGranted, func(c *call, b admintypes.RevokeGrantBody) (pkitypes.RevokedPage, error) {
		return deref(c.Authority.Revoker.RevokeGranted(c.ctx, c.who, c.id, b.From, b.Reason))
	})
}

func (c *call) createGrant(b admintypes.GrantBody) (pkitypes.GrantAnswer, error) {
	if b.DryRun {
		return pkitypes.GrantAnswer{}, c.Authority.Grants.TryIssuer(c.ctx, c.who, c.name, b.OIDC)
	}
	g, token, err := c.Authority.Grants.Grant(c.ctx, c.who, authority.GrantRequest{
		Authority: c.name, To: b.To, Client: b.Client, CFSSL: b.CFSSL, OIDC: b.OIDC, Limits: b.Limits, Life: time.Duration(b.Life), Uses: b.Uses,
		Name: b.Name, Expires: b.Expires, Existing: b.Existing,
	})
	if err != nil {
		return pkitypes.GrantAnswer{}, err
	}
	answer := pkitypes.GrantAnswer{Grant: *g, Token: token.Text(), Key: hex.EncodeToString(g.AuthKey)}
	if g.CFSSL {
		for _, member := range c.Authority.Describer.Members() {
			answer.Remotes = append(answer.Remotes, "https://"+member)
		}
	}
	if n, err := c.Authority.Directory.Lookup(c.ctx, g.Authority); err == nil && g.OIDC != nil {
		answer.Origin = c.Authority.Describer.Origin(n)
	}
	return answer, nil
}

// requestFrom issues a certificate to the holder of a request token or an OIDC token.
func (c *call) requestFrom(b admintypes.RequestBody) (*authority.Signed, error) {
	if b.OIDCToken != "" {
		return c.requestFromWorkload(b)
	}
	token, err := certs.ParseRequestToken(b.Token)
	if err != nil {
		authority.NoteCredential(c.ctx, "malformed request token", false)
		return nil, pkitypes.ErrNoGrant.WithHint("%v", err)
	}
	g, err := c.Authority.Grants.GrantOfToken(c.ctx, token)
	if err != nil {
		return nil, err
	}
	request, err := signRequest(b.SignBody, b.Authority)
	if err != nil {
		return nil, err
	}
	return c.Authority.Signing.Request(c.ctx, policy.Principal{}, g, request)
}

func (c *call) requestFromWorkload(b admintypes.RequestBody) (*authority.Signed, error) {
	request, err := signRequest(b.SignBody, b.Authority)
	if err != nil {
		return nil, err
	}
	return c.Authority.Signing.RequestAsWorkload(c.ctx, b.OIDCToken, request)
}
