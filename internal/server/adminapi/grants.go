package adminapi

import (
	"context"
	"encoding/hex"
	"errors"
	"net/http"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/idtoken"
	"holdfast.dev/holdfast/internal/security/policy"
)

// pathRequest is the path at PublicHandler for requests with a token.
const pathRequest = "/v1/sign"

// GrantBody is the request for a grant of one authority.
type GrantBody struct {
	To     string          `json:"to"`
	Client bool            `json:"client,omitempty"` // To is the common name of a client certificate; otherwise the answer has a token
	CFSSL  bool            `json:"cfssl,omitempty"`  // the answer has an auth key for cfssl instead
	OIDC   *idtoken.Issuer `json:"oidc,omitempty"`   // the holders show tokens of this issuer; the answer has no secret
	Limits certs.Limits    `json:"limits"`
	Life   certs.Duration  `json:"life"`
	Uses   int             `json:"uses,omitempty"`
}

// GrantAnswer is a grant with its token, which is a secret.
type GrantAnswer struct {
	authority.Grant
	Token string `json:"token,omitempty"`

	Key     string   `json:"authKey,omitempty"` // for cfssl, hexadecimal: a secret too
	Remotes []string `json:"remotes,omitempty"` // where cfssl uses it

	Origin *authority.Origin `json:"origin,omitempty"` // of an OIDC grant: where workloads send their requests
}

// RevokeGrantBody revokes a page of the certificates that were issued with a grant.
type RevokeGrantBody struct {
	Reason string `json:"reason,omitempty"`
	From   string `json:"from,omitempty"`
}

// RequestBody is the request for a certificate by the holder of a token.
type RequestBody struct {
	Token     string `json:"token,omitempty"`
	OIDCToken string `json:"oidcToken,omitempty"` // in place of Token
	Authority string `json:"authority,omitempty"` // empty: that of the token
	SignBody
}

// handleGrants serves, to admins:
//
//	POST ca/authorities/NAME/grants       GrantBody -> GrantAnswer
//	GET  ca/grants?authority=NAME&from=ID authority.GrantPage
//	POST ca/grants/ID/revoke              {} -> authority.Grant
//	POST ca/grants/ID/certificates        RevokeGrantBody -> authority.RevokedPage: revokes what was issued with a revoked grant
func (a *API) handleGrants(mux *http.ServeMux) {
	own := a.o.Authority
	mux.HandleFunc("POST "+AdminPrefix+"ca/authorities/{name}/grants", func(w http.ResponseWriter, r *http.Request) {
		var b GrantBody
		if !readJSON(w, r, &b) {
			return
		}
		g, token, err := own.Grants.Grant(r.Context(), a.o.Principal(r.Context()), authority.GrantRequest{
			Authority: r.PathValue("name"), To: b.To, Client: b.Client, CFSSL: b.CFSSL, OIDC: b.OIDC, Limits: b.Limits, Life: time.Duration(b.Life), Uses: b.Uses,
		})
		if err != nil {
			writeFault(w, err)
			return
		}
		answer := GrantAnswer{Grant: *g, Token: token.Text(), Key: hex.EncodeToString(g.AuthKey)}
		if g.CFSSL {
			for _, member := range own.Describer.Members() {
				answer.Remotes = append(answer.Remotes, "https://"+member)
			}
		}
		if n, err := own.Directory.Lookup(r.Context(), g.Authority); err == nil && g.OIDC != nil {
			answer.Origin = own.Describer.Origin(n)
		}
		answerJSON(w, answer, nil)
	})
	mux.HandleFunc("GET "+AdminPrefix+"ca/grants", func(w http.ResponseWriter, r *http.Request) {
		err := own.MayRead(a.o.Principal(r.Context()))
		var page *authority.GrantPage
		if err == nil {
			page, err = own.Grants.Grants(r.Context(), r.URL.Query().Get("authority"), r.URL.Query().Get("from"))
		}
		answerJSON(w, page, err)
	})
	mux.HandleFunc("POST "+AdminPrefix+"ca/grants/{id}/revoke", func(w http.ResponseWriter, r *http.Request) {
		if readJSON(w, r, &struct{}{}) {
			g, err := own.Grants.RevokeGrant(r.Context(), a.o.Principal(r.Context()), r.PathValue("id"))
			answerJSON(w, g, err)
		}
	})
	mux.HandleFunc("POST "+AdminPrefix+"ca/grants/{id}/certificates", func(w http.ResponseWriter, r *http.Request) {
		var b RevokeGrantBody
		if readJSON(w, r, &b) {
			page, err := own.Revoker.RevokeGranted(r.Context(), a.o.Principal(r.Context()), r.PathValue("id"), b.From, b.Reason)
			answerJSON(w, page, err)
		}
	})
}

// serveRequest serves the holders of request tokens, who need no certificate.
func (a *API) serveRequest(w http.ResponseWriter, r *http.Request) {
	var b RequestBody
	if !readJSON(w, r, &b) {
		return
	}
	answer, err := a.requestFrom(r.Context(), b)
	if err != nil {
		a.o.Log.Warn("refused a certificate to somebody with a token", "remote-addr", r.RemoteAddr, "error", err)
		a.o.Authority.Refuse(r.Context(), "certificate issue", r.RemoteAddr, err)
	}
	answerJSON(w, answer, err)
}

func (a *API) requestFrom(ctx context.Context, b RequestBody) (*SignAnswer, error) {
	if b.OIDCToken != "" {
		return a.requestFromWorkload(ctx, b)
	}
	token, err := certs.ParseRequestToken(b.Token)
	if err != nil {
		authority.Show(ctx, "malformed request token", false)
		return nil, authority.ErrNoGrant.WithHint("%v", err)
	}
	g, err := a.o.Authority.Grants.GrantOfToken(ctx, token)
	if err != nil {
		return nil, err
	}
	request, err := b.request(b.Authority)
	if err != nil {
		return nil, err
	}
	signed, err := a.o.Authority.Signing.Request(ctx, policy.Principal{}, g, request)
	if err != nil {
		return nil, err
	}
	return a.signAnswer(ctx, signed)
}

func (a *API) requestFromWorkload(ctx context.Context, b RequestBody) (*SignAnswer, error) {
	request, err := b.request(b.Authority)
	if err != nil {
		return nil, err
	}
	signed, err := a.o.Authority.Signing.RequestAsWorkload(ctx, b.OIDCToken, request)
	if err != nil {
		return nil, err
	}
	return a.signAnswer(ctx, signed)
}

// RequestAsWorkload gets a certificate with an OIDC token from the cluster of an origin, or from its successor.
func RequestAsWorkload(ctx context.Context, env authn.Env, o authority.Origin, b RequestBody) (*SignAnswer, error) {
	_, o, err := Locate(ctx, env, o)
	if err != nil {
		return nil, err
	}
	answer := new(SignAnswer)
	return answer, NewRenewer(env, o).members.call(ctx, publicRequest(pathRequest, b, answer))
}

// Request gets a certificate with a request token, at the endpoints that the token names, as a Client does. A server has to authenticate with a
// certificate under the root that the token pins.
func Request(ctx context.Context, env authn.Env, token certs.Token, b RequestBody) (*SignAnswer, error) {
	c := NewClient(ClientOptions{Endpoints: token.Endpoints, Env: env})
	c.pins, b.Token = token.PinsRoot, token.Text()
	answer := new(SignAnswer)
	err := c.call(ctx, publicRequest(pathRequest, b, answer))
	var none unanswered
	if errors.As(err, &none) {
		err = fault.Advise(err, errNoAnswer.WithHint("the token names the members' public ports, and the root of the cluster when it was made: does one run, can this host reach it, and was that root replaced since (holdfast rotate ca)? Then an admin has to make another token"))
	}
	return answer, err
}
