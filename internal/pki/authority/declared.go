package authority

import (
	"context"
	"errors"
	"path"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// This file has what `holdfast apply` needs from the members: grants with names, and a record of the
// identities that were removed.

const removedNamePrefix = "removed-name/"

var (
	errNameRemoved     = fault.New(fault.Conflict, "an identity with this name was removed")
	errDeclaredRevoked = fault.New(fault.Conflict, "the grant with this name was revoked").WithHint("declare a grant with another name")
)

// NoteRemovedName records that an identity is being removed. The record is never deleted, and has no
// effect while a subject with the name exists.
func (a *Authority) NoteRemovedName(ctx context.Context, name string) error {
	return a.space.Write(ctx, []byte(removedNamePrefix+name), []byte("{}"))
}

// CheckNeverRemoved returns an error if NoteRemovedName has recorded the name.
func (a *Authority) CheckNeverRemoved(ctx context.Context, name string) error {
	row, err := a.row(ctx, []byte(removedNamePrefix+name))
	if row != nil {
		return errNameRemoved.WithHint("to add it again, run `holdfast access add %s` with its permissions", name)
	}
	return err
}

// RemovedNames returns the names that NoteRemovedName has recorded.
func (a *Authority) RemovedNames(ctx context.Context) (names []string, err error) {
	err = a.space.Scan(ctx, caspace.Prefix(removedNamePrefix), false, func(kv *mvcc.KV) error {
		names = append(names, string(kv.Key[len(removedNamePrefix):]))
		return nil
	})
	return names, err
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
	old, err := gs.grant(ctx, record.ID)
	if err == nil {
		record.Created, record.Used, record.revision = old.Created, old.Used, old.revision
		record.Updated = max(gs.o.Now().UnixMilli(), old.Updated+1)
		err = r.CheckUpdate(&old.Grant)
	}
	if err != nil && !errors.Is(err, pkitypes.ErrNoSuchGrant) {
		return nil, err
	}
	record.Expires = r.Expiry(record.Created)
	g, _, err := gs.storeGrant(ctx, who, record, certs.Token{})
	return g, err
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
		en.space.Scan(ctx, caspace.Prefix(granteePrefix), true, func(kv *mvcc.KV) error { return visit(string(kv.Value)) }),
		en.space.Scan(ctx, caspace.Prefix(oidcPrefix), true, func(kv *mvcc.KV) error { return visit(path.Base(string(kv.Key))) }),
	)
	slices.SortStableFunc(list, func(a, b pkitypes.Grant) int { return a.Expires.Compare(b.Expires) })
	return list, err
}
