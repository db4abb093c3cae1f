package adminapi

import (
	"context"
	"net/http"
	"strings"

	"holdfast.dev/holdfast/internal/pki/authority"
)

// RevokeCredentialBody revokes a join token, an ACME account or an external account key. Certificates
// and grants have routes of their own.
type RevokeCredentialBody struct {
	ID string `json:"id"`
	// Certificates also revokes a page of the certificates that an ACME account has ordered.
	Certificates bool `json:"certificates,omitempty"`
	RevokeGrantBody
}

// handleCredentials serves, to admins:
//
//	GET  credentials?kind=KIND&by=NAME&admin=SERIAL&shared&from=NEXT   authority.CredentialPage
//	POST credentials/revoke                                            RevokeCredentialBody -> authority.RevokedPage
func (a *API) handleCredentials(mux *http.ServeMux) {
	mux.HandleFunc("GET "+AdminPrefix+"credentials", func(w http.ResponseWriter, r *http.Request) {
		q := r.URL.Query()
		err := a.o.Authority.MayRead(a.o.Principal(r.Context()))
		var page *authority.CredentialPage
		if err == nil {
			page, err = a.o.Authority.Inventory.Credentials(r.Context(), authority.CredentialQuery{
				Kind: q.Get("kind"), By: q.Get("by"), Admins: q["admin"], Shared: q.Has("shared"), From: q.Get("from"),
			})
		}
		answerJSON(w, page, err)
	})
	mux.HandleFunc("POST "+AdminPrefix+"credentials/revoke", func(w http.ResponseWriter, r *http.Request) {
		var b RevokeCredentialBody
		if readJSON(w, r, &b) {
			page, err := a.revokeCredential(r.Context(), b)
			answerJSON(w, page, err)
		}
	})
}

func (a *API) revokeCredential(ctx context.Context, b RevokeCredentialBody) (*authority.RevokedPage, error) {
	who, none := a.o.Principal(ctx), &authority.RevokedPage{Revoked: []authority.Revoked{}}
	if err := a.o.Authority.MayRead(who); err != nil {
		return nil, err
	}
	if a.o.ACME == nil {
		return nil, authority.ErrNoAuthority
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
	return nil, authority.ErrBadRequest.WithHint("expected the ID of a join token, an ACME account or an ACME key; only an account has certificates")
}
