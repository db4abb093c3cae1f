package adminapi

import (
	"context"
	"net/http"
	"strings"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
)

// handleCredentials registers these admin routes:
//
//	GET  credentials?kind=KIND&by=NAME&admin=SERIAL&shared&from=NEXT   pkitypes.CredentialPage
//	POST credentials/revoke                                            RevokeCredentialBody -> pkitypes.RevokedPage
func (a *API) handleCredentials(mux *http.ServeMux) {
	mux.HandleFunc("GET "+admintypes.AdminPrefix+"credentials", func(w http.ResponseWriter, r *http.Request) {
		q := r.URL.Query()
		err := a.o.Authority.MayRead(a.o.Principal(r.Context()))
		var page *pkitypes.CredentialPage
		if err == nil {
			page, err = a.o.Authority.Inventory.Credentials(r.Context(), pkitypes.CredentialQuery{
				Kind: q.Get("kind"), By: q.Get("by"), Admins: q["admin"], Shared: q.Has("shared"), From: q.Get("from"),
			})
		}
		answerJSON(w, page, err)
	})
	mux.HandleFunc("POST "+admintypes.AdminPrefix+"credentials/revoke", func(w http.ResponseWriter, r *http.Request) {
		var b admintypes.RevokeCredentialBody
		if readJSON(w, r, &b) {
			page, err := a.revokeCredential(r.Context(), b)
			answerJSON(w, page, err)
		}
	})
}

func (a *API) revokeCredential(ctx context.Context, b admintypes.RevokeCredentialBody) (*pkitypes.RevokedPage, error) {
	who, none := a.o.Principal(ctx), &pkitypes.RevokedPage{Revoked: []pkitypes.Revoked{}}
	if err := a.o.Authority.MayRead(who); err != nil {
		return nil, err
	}
	if a.o.ACME == nil {
		return nil, pkitypes.ErrNoAuthority
	}
	switch id := strings.Split(b.ID, "/"); {
	case len(id) == 3 && id[0] == "acme-account" && b.Certificates:
		return a.o.ACME.RevokeOrdered(ctx, who, id[1], id[2], b.From, b.Reason)
	case len(id) == 3 && id[0] == "acme-account":
		return none, a.o.ACME.RevokeAccount(ctx, who, id[1], id[2])
	case len(id) == 3 && id[0] == "acme-key" && !b.Certificates:
		return none, a.o.ACME.RevokeKey(ctx, who, id[1], id[2])
	case len(id) == 2 && id[0] == "join-token" && !b.Certificates:
		return none, a.o.Authority.Joining.RevokeToken(ctx, who, id[1])
	}
	return nil, pkitypes.ErrBadRequest.WithHint("expected the ID of a join token, an ACME account or an ACME key; certificates can be revoked only for an account")
}
