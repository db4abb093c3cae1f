package adminapi

import (
	"strings"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
)

func serveAccess(m *mux) {
	serve(m, api.ListAccess, func(c *call, q api.AccessQuery) (admintypes.AccessList, error) {
		list, err := c.Subjects.List(c.ctx, c.who, q.Name)
		if err == nil && q.Removed && m.mode == api.Server {
			if list.Removed, err = c.Authority.RemovedNames(c.ctx); err == nil {
				list.Withdrawn, err = c.Authority.Withdrawals(c.ctx)
			}
		}
		return deref(list, err)
	})
	serve(m, api.ShowSelf, func(c *call, _ api.None) (admintypes.AccessSelf, error) {
		return deref(c.Subjects.Self(c.ctx, c.who))
	})
	serve(m, api.AddAccess, func(c *call, b admintypes.AccessAdd) (admintypes.AccessAdded, error) {
		return deref(c.Subjects.Add(c.ctx, c.who, b))
	})
	serve(m, api.RemoveAccess, func(c *call, b admintypes.AccessRemove) (admintypes.AccessRemoved, error) {
		return deref(c.Subjects.Remove(c.ctx, c.who, b))
	})
	serve(m, api.RecordApply, func(c *call, b admintypes.ApplyOutcome) (api.Empty, error) {
		return api.Empty{}, c.Authority.RecordApply(c.ctx, c.who, b)
	})
	serve(m, api.ListDeclarations, func(c *call, _ api.None) (admintypes.Declarations, error) {
		list, err := c.Authority.Declarations(c.ctx)
		return admintypes.Declarations{Entries: list}, err
	})
	serve(m, api.SetDeclarations, func(c *call, b admintypes.Declarations) (api.Empty, error) {
		return api.Empty{}, c.Authority.SetDeclarations(c.ctx, c.who, b)
	})
	serve(m, api.CheckAccess, func(c *call, b admintypes.AccessCheck) (admintypes.AccessDecision, error) {
		return deref(c.Subjects.Check(c.ctx, c.who, b))
	})
	serve(m, api.ListCredentials, inTurns(func(c *call, q pkitypes.CredentialQuery) (pkitypes.CredentialPage, error) {
		if m.mode == api.Server {
			return deref(c.Authority.Inventory.Credentials(c.ctx, q))
		}
		return deref(c.Backups.Credentials(c.ctx, c.who, q))
	}))
	serve(m, api.RevokeCredential, func(c *call, b admintypes.RevokeCredentialBody) (pkitypes.RevokedPage, error) {
		if m.mode == api.Server {
			return deref(c.revokeCredential(b))
		}
		id, ok := strings.CutPrefix(b.ID, pkitypes.KindBackupRecipient+"/")
		if !ok || b.Certificates {
			return pkitypes.RevokedPage{}, pkitypes.ErrNoAuthority
		}
		return pkitypes.RevokedPage{Revoked: []pkitypes.Revoked{}}, c.Backups.RemoveRecipient(c.ctx, c.who, id, overSocket(c.ctx))
	})
}

func (c *call) revokeCredential(b admintypes.RevokeCredentialBody) (*pkitypes.RevokedPage, error) {
	who, none := c.who, &pkitypes.RevokedPage{Revoked: []pkitypes.Revoked{}}
	if err := c.Authority.MayRead(who); err != nil {
		return nil, err
	}
	switch id := strings.Split(b.ID, "/"); {
	case len(id) == 3 && id[0] == "acme-account" && b.Certificates:
		return c.ACME.RevokeOrdered(c.ctx, who, id[1], id[2], b.From, b.Reason)
	case len(id) == 3 && id[0] == "acme-account":
		return none, c.ACME.RevokeAccount(c.ctx, who, id[1], id[2])
	case len(id) == 3 && id[0] == "acme-key" && !b.Certificates:
		return none, c.ACME.RevokeKey(c.ctx, who, id[1], id[2])
	case len(id) == 2 && id[0] == pkitypes.KindBackupRecipient && !b.Certificates:
		return none, c.Backups.RemoveRecipient(c.ctx, who, id[1], overSocket(c.ctx))
	case len(id) == 3 && id[0] == admintypes.KindConsulToken && !b.Certificates:
		return none, c.Subjects.RevokeToken(c.ctx, who, id[1]+"/"+id[2])
	case len(id) == 2 && id[0] == pkitypes.KindJoinSecret && !b.Certificates:
		return none, c.Authority.Joining.RevokeSecret(c.ctx, who, id[1])
	case len(id) == 2 && id[0] == "join-token" && !b.Certificates:
		return none, c.Authority.Joining.RevokeToken(c.ctx, who, id[1])
	}
	return nil, pkitypes.ErrBadRequest.WithHint("expected the ID of a join token, a Consul token, a backup recipient, an ACME account or an ACME key; certificates can be revoked only for an account")
}
