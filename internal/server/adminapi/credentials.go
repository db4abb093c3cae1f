package adminapi

import (
	"context"
	"net/http"
	"strings"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/security/policy"
)

// handleCredentials registers these admin routes:
//
//	GET  credentials?kind=KIND&by=NAME&admin=SERIAL&shared&outlets&unattributed&from=NEXT   pkitypes.CredentialPage
//	POST credentials/revoke   RevokeCredentialBody -> pkitypes.RevokedPage
func (a *API) handleCredentials(mux *http.ServeMux) {
	if a.o.ACME == nil && a.o.Backups != nil { // the cluster has no CA
		backups{a.o.Principal, func() (*backup.Service, error) { return a.o.Backups, nil }, a.o.Log}.serveCredentials(mux)
		return
	}
	mux.HandleFunc("GET "+admintypes.AdminPrefix+"credentials", func(w http.ResponseWriter, r *http.Request) {
		err := a.o.Authority.MayRead(a.o.Principal(r.Context()))
		var page *pkitypes.CredentialPage
		if err == nil {
			page, err = a.o.Authority.Inventory.Credentials(r.Context(), credentialQuery(r))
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

func credentialQuery(r *http.Request) pkitypes.CredentialQuery {
	q := r.URL.Query()
	return pkitypes.CredentialQuery{
		Kind: q.Get("kind"), By: q.Get("by"), Admins: q["admin"], Shared: q.Has("shared"), From: q.Get("from"),
		Outlets: q.Has("outlets"), Unattributed: q.Has("unattributed"),
	}
}

// serveCredentials registers the routes of handleCredentials in a cluster that has no CA.
func (b backups) serveCredentials(mux *http.ServeMux) {
	mux.HandleFunc("GET "+admintypes.AdminPrefix+"credentials", func(w http.ResponseWriter, r *http.Request) {
		s, err := b.service()
		var page *pkitypes.CredentialPage
		if err == nil {
			page, err = s.Credentials(r.Context(), b.principal(r.Context()), credentialQuery(r))
		}
		answerJSON(w, page, err)
	})
	servePost(mux, "credentials/revoke", b.principal, func(ctx context.Context, who policy.Principal, r admintypes.RevokeCredentialBody) (*pkitypes.RevokedPage, error) {
		id, ok := strings.CutPrefix(r.ID, pkitypes.KindBackupRecipient+"/")
		if !ok || r.Certificates {
			return nil, pkitypes.ErrNoAuthority
		}
		s, err := b.service()
		if err != nil {
			return nil, err
		}
		return &pkitypes.RevokedPage{Revoked: []pkitypes.Revoked{}}, s.RemoveRecipient(ctx, who, id, overSocket(ctx))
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
	case len(id) == 2 && id[0] == pkitypes.KindBackupRecipient && !b.Certificates:
		return none, a.o.Backups.RemoveRecipient(ctx, who, id[1], overSocket(ctx))
	case len(id) == 3 && id[0] == admintypes.KindConsulToken && !b.Certificates:
		return none, a.o.Subjects.RevokeToken(ctx, who, id[1]+"/"+id[2])
	case len(id) == 2 && id[0] == "join-token" && !b.Certificates:
		return none, a.o.Authority.Joining.RevokeToken(ctx, who, id[1])
	}
	return nil, pkitypes.ErrBadRequest.WithHint("expected the ID of a join token, a Consul token, a backup recipient, an ACME account or an ACME key; certificates can be revoked only for an account")
}
