package authority

import (
	"cmp"
	"context"
	"errors"
	"path"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/idtoken"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// This file has what `holdfast apply` needs from the members: grants with names, and a record of the
// identities that were removed.

// RemovalReason is the reason that CRLs give for the certificates of a removed identity.
const RemovalReason = "privilegeWithdrawn"

var (
	errNameRemoved     = fault.New(fault.Conflict, "an identity with this name was removed")
	errDeclaredRevoked = fault.New(fault.Conflict, "the grant with this name was revoked").WithHint("declare a grant with another name")
)

// NoteRemovedName records that an identity is being removed. The record is never deleted, and has no
// effect while a subject with the name exists.
func (a *Authority) NoteRemovedName(ctx context.Context, name string) error {
	return a.space.Write(ctx, []byte(caspace.RemovedNameRows+name), []byte("{}"))
}

// CheckNeverRemoved returns an error if NoteRemovedName has recorded the name.
func (b *base) CheckNeverRemoved(ctx context.Context, name string) error {
	row, err := b.row(ctx, []byte(caspace.RemovedNameRows+name))
	if row != nil {
		return errNameRemoved.WithHint("to add it again, run `holdfast access add %s` with its permissions", name)
	}
	return err
}

// RemovedNames returns the names that NoteRemovedName has recorded. Earlier releases record no
// names, so it adds those of the certificates that were revoked with RemovalReason.
func (a *Authority) RemovedNames(ctx context.Context) ([]string, error) {
	names, err1 := a.namesUnder(ctx, caspace.RemovedNameRows)
	current, err2 := a.Directory.all(ctx, true)
	retired, err3 := a.Directory.retiredIssuers(ctx, "")
	reason, err4 := certs.ParseReason(RemovalReason)
	if err := cmp.Or(err1, err2, err3, err4); err != nil {
		return nil, err
	}
	for _, n := range slices.Concat(current, retired) {
		if !isBuiltinName(n.Name) || n.role == policy.RoleMember || n.Certificate() == nil {
			continue
		}
		issuer := certs.KeyDigest(n.Certificate())
		err := a.space.Scan(ctx, revokedSpan(issuer, ""), true, caspace.JSON(func(kv *mvcc.KV, r revokedRecord) (err error) {
			var issued issuedRecord
			if r.Reason == reason {
				_, err = a.space.Load(ctx, issuedKey(issuer, path.Base(string(kv.Key))), true, &issued)
			}
			if issued.Subject != "" {
				names = append(names, issued.Subject)
			}
			return err
		}))
		if err != nil {
			return nil, err
		}
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}

// Expiry returns the time at which the requested grant expires if it was created at the given time.
func (r *GrantRequest) Expiry(created time.Time) time.Time {
	if r.Expires.IsZero() {
		return created.Add(r.Life)
	}
	return r.Expires.UTC()
}

// CheckUpdate returns an error unless r may update the grant old.
func (r *GrantRequest) CheckUpdate(old *pkitypes.Grant) error {
	switch {
	case old.Revoked != nil:
		return errDeclaredRevoked
	case old.Authority != r.Authority || old.To != r.To || old.Client != r.Client || (old.OIDC == nil) != (r.OIDC == nil):
		return pkitypes.ErrBadRequest.WithHint("the CA, the holder and the kind of a grant cannot be changed; mark the grant as absent, and declare a grant with another name")
	}
	return nil
}

// declare stores record under the name in r. An existing grant is updated in place, so its
// certificates remain renewable within the new limits.
func (gs *Grants) declare(ctx context.Context, who policy.Principal, r GrantRequest, record *grantRecord) (*pkitypes.Grant, error) {
	if err := gs.requireLevel(ctx, state.AgentLevel); err != nil { // an earlier release drops the name
		return nil, err
	}
	record.ID, record.Name = pkitypes.GrantID(r.Name), r.Name
	old, err := gs.findGrant(ctx, record.ID)
	if err == nil {
		record.Created, record.Used, record.revision = old.Created, old.Used, old.revision
		record.Updated = max(gs.o.Now().UnixMilli(), old.Updated+1)
		r.KeepHosts(&record.Limits, &old.Grant)
		err = r.CheckUpdate(&old.Grant)
	} else if errors.Is(err, pkitypes.ErrNoSuchGrant) {
		err = gs.checkHolder(ctx, r.To)
	}
	if err != nil {
		return nil, err
	}
	record.Expires = r.Expiry(record.Created)
	return gs.storeGrant(ctx, who, record, certs.Token{})
}

// checkHolder returns an error if the name was removed and has not been added again.
func (gs *Grants) checkHolder(ctx context.Context, name string) error {
	names, err := gs.takenNames()
	if err != nil || access.Get[*access.Subject](names.subjects, name) != nil {
		return err
	}
	return gs.CheckNeverRemoved(ctx, name)
}

// TryIssuer checks that this member can fetch the keys of an OIDC issuer, which may be nil, for a
// grant of a CA that does not have to exist yet.
func (gs *Grants) TryIssuer(ctx context.Context, who policy.Principal, ca string, i *idtoken.Issuer) error {
	ctx, err := gs.permitOn(ctx, who, policy.CAManage, ca, actionGrant)
	if err != nil || i == nil {
		return err
	}
	if err := i.Check(); err != nil {
		return err
	}
	return gs.o.Tokens.CheckReachable(ctx, i)
}

// ExpiringGrants returns the client and OIDC grants that have been used, and that expire soon or have
// expired recently, ordered by expiry. The periods are those of certificates. It reads this member's
// local state.
func (en *Expirations) ExpiringGrants(ctx context.Context) (list []pkitypes.Grant, err error) {
	now := en.o.Now()
	visit := func(id string) error {
		var g pkitypes.Grant
		if _, err := en.space.Load(ctx, grantKey(id), true, &g); err != nil {
			return err
		}
		if !g.HasUsesLeft(now.Add(-remindAfterExpiry)) || now.Before(warnFrom(&issuedRecord{NotBefore: g.Created, NotAfter: g.Expires})) {
			return nil
		}
		used, err := en.uses.lastUse(ctx, string(grantKey(id)))
		if !used.IsZero() {
			list = append(list, g)
		}
		return err
	}
	// The indexes avoid reading the request tokens, of which there can be one for each device.
	err = errors.Join(
		en.space.Scan(ctx, caspace.Prefix(caspace.GranteeRows), true, func(kv *mvcc.KV) error { return visit(string(kv.Value)) }),
		en.space.Scan(ctx, caspace.Prefix(caspace.OIDCRows), true, func(kv *mvcc.KV) error { return visit(path.Base(string(kv.Key))) }),
	)
	slices.SortStableFunc(list, func(a, b pkitypes.Grant) int { return a.Expires.Compare(b.Expires) })
	return list, err
}
