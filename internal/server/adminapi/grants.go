package adminapi

import (
	"context"
	"encoding/hex"
	"net/http"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
)

// handleGrants registers these admin routes:
//
//	POST ca/authorities/NAME/grants       GrantBody -> GrantAnswer
//	GET  ca/grants?authority=NAME&from=ID authority.GrantPage
//	POST ca/grants/ID/revoke              {} -> authority.Grant
//	POST ca/grants/ID/certificates        RevokeGrantBody -> pkitypes.RevokedPage: revokes the certificates of a revoked grant
func (a *API) handleGrants(mux *http.ServeMux) {
	own := a.o.Authority
	mux.HandleFunc("POST "+admintypes.AdminPrefix+"ca/authorities/{name}/grants", func(w http.ResponseWriter, r *http.Request) {
		var b admintypes.GrantBody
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
		answer := pkitypes.GrantAnswer{Grant: *g, Token: token.Text(), Key: hex.EncodeToString(g.AuthKey)}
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
	mux.HandleFunc("GET "+admintypes.AdminPrefix+"ca/grants", func(w http.ResponseWriter, r *http.Request) {
		err := own.MayRead(a.o.Principal(r.Context()))
		var page *pkitypes.GrantPage
		if err == nil {
			page, err = own.Grants.Grants(r.Context(), r.URL.Query().Get("authority"), r.URL.Query().Get("from"))
		}
		answerJSON(w, page, err)
	})
	mux.HandleFunc("POST "+admintypes.AdminPrefix+"ca/grants/{id}/revoke", func(w http.ResponseWriter, r *http.Request) {
		if readJSON(w, r, &struct{}{}) {
			g, err := own.Grants.RevokeGrant(r.Context(), a.o.Principal(r.Context()), r.PathValue("id"))
			answerJSON(w, g, err)
		}
	})
	mux.HandleFunc("POST "+admintypes.AdminPrefix+"ca/grants/{id}/certificates", func(w http.ResponseWriter, r *http.Request) {
		var b admintypes.RevokeGrantBody
		if readJSON(w, r, &b) {
			page, err := own.Revoker.RevokeGranted(r.Context(), a.o.Principal(r.Context()), r.PathValue("id"), b.From, b.Reason)
			answerJSON(w, page, err)
		}
	})
}

// serveRequest issues a certificate to the holder of a request token. serveRequest does not require
// a client certificate.
func (a *API) serveRequest(w http.ResponseWriter, r *http.Request) {
	var b admintypes.RequestBody
	if !readJSON(w, r, &b) {
		return
	}
	answer, err := a.requestFrom(r.Context(), b)
	if err != nil {
		a.o.Log.Warn("rejected a token-based certificate request", "remote-addr", r.RemoteAddr, "error", err)
		a.o.Authority.AuditPublicRefusal(r.Context(), "certificate issue", r.RemoteAddr, err)
	}
	answerJSON(w, answer, err)
}

func (a *API) requestFrom(ctx context.Context, b admintypes.RequestBody) (*admintypes.SignAnswer, error) {
	if b.OIDCToken != "" {
		return a.requestFromWorkload(ctx, b)
	}
	token, err := certs.ParseRequestToken(b.Token)
	if err != nil {
		authority.NoteCredential(ctx, "malformed request token", false)
		return nil, pkitypes.ErrNoGrant.WithHint("%v", err)
	}
	g, err := a.o.Authority.Grants.GrantOfToken(ctx, token)
	if err != nil {
		return nil, err
	}
	request, err := signRequest(b.SignBody, b.Authority)
	if err != nil {
		return nil, err
	}
	signed, err := a.o.Authority.Signing.Request(ctx, policy.Principal{}, g, request)
	if err != nil {
		return nil, err
	}
	return a.signAnswer(ctx, signed)
}

func (a *API) requestFromWorkload(ctx context.Context, b admintypes.RequestBody) (*admintypes.SignAnswer, error) {
	request, err := signRequest(b.SignBody, b.Authority)
	if err != nil {
		return nil, err
	}
	signed, err := a.o.Authority.Signing.RequestAsWorkload(ctx, b.OIDCToken, request)
	if err != nil {
		return nil, err
	}
	return a.signAnswer(ctx, signed)
}
