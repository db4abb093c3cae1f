package authority

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

const (
	actionSecretUse    = "join secret use"
	actionSecretRevoke = "join secret revoke"
)

var errNoSuchSecret = fault.New(fault.NotFound, "no such join secret")

// joinSecretRecord is the row of one join secret, of which the cluster knows only the ID. The row
// is never deleted, because a member would register a revoked secret again.
type joinSecretRecord struct {
	Created time.Time `json:"created"`
	By      string    `json:"by"`
	Parent  string    `json:"parent,omitempty"`  // ISSUER/SERIAL of the creator's certificate
	Rotated bool      `json:"rotated,omitempty"` // recorded by RotateSecret
	Used    time.Time `json:"used,omitzero"`
	Revoked time.Time `json:"revoked,omitzero"`
}

func joinSecretKey(id string) []byte { return []byte(caspace.JoinSecretRows + id) }

func isSecretID(id string) bool { return len(id) == 16 && strings.Trim(id, "0123456789abcdef") == "" }

// auditedID keeps a secret that was mistaken for its ID out of the audit log.
func auditedID(id string) string {
	if !isSecretID(id) {
		return "malformed ID"
	}
	return id
}

func (j *Joining) loadSecret(ctx context.Context, id string, local bool) (r joinSecretRecord, revision int64, err error) {
	if !isSecretID(id) {
		return r, 0, pkitypes.ErrBadRequest.WithHint("the ID of a join secret has 16 hexadecimal digits")
	}
	revision, err = j.space.Load(ctx, joinSecretKey(id), local, &r)
	return r, revision, err
}

// RegisterSecret records the join secret in this member's file as a credential. It never revives a
// revoked secret. It also records the removals that the secret must not undo.
func (j *Joining) RegisterSecret(ctx context.Context, id string) error {
	if err := j.registerOnce(ctx, id); err != nil {
		return err
	}
	return j.reviewRemovals(ctx)
}

func (j *Joining) registerOnce(ctx context.Context, id string) error {
	for _, local := range []bool{true, false} {
		if _, revision, err := j.loadSecret(ctx, id, local); err != nil || revision != 0 {
			return err
		}
	}
	if err := j.o.Core.RecordControl(j.o.System, "join secret register", id); err != nil {
		return err
	}
	_, err := j.update(ctx, j.o.System, joinSecretKey(id), 0, joinSecretRecord{Created: j.now(), By: "member " + memberName(j.o.Member)})
	return err
}

// SecretRevoked reports whether a join secret is revoked. It reads this member's local state.
func (j *Joining) SecretRevoked(ctx context.Context, id string) (bool, error) {
	r, _, err := j.loadSecret(ctx, id, true)
	return !r.Revoked.IsZero(), err
}

// ValidSecrets counts the join secrets that are not revoked. It reads this member's local state.
func (j *Joining) ValidSecrets(ctx context.Context) (n int, err error) {
	err = j.space.Scan(ctx, caspace.Prefix(caspace.JoinSecretRows), true, caspace.JSON(func(_ *mvcc.KV, r joinSecretRecord) error {
		if r.Revoked.IsZero() {
			n++
		}
		return nil
	}))
	return n, err
}

// refuseSigning rejects a revocation that would not end all access. ends reports whether the
// revocation covers a secret.
func (j *Joining) refuseSigning(ctx context.Context, ends func(id string) bool) error {
	if j.o.SigningSecret == nil {
		return nil
	}
	id, err := j.o.SigningSecret(ctx)
	if err == nil && id != "" && ends(id) {
		return pkitypes.ErrSecretSigns
	}
	return err
}

// RevokeSecret revokes a join secret. It does not remove the members that joined with it.
func (j *Joining) RevokeSecret(ctx context.Context, who policy.Principal, id string) error {
	if err := j.Administer(who, policy.JoinManage, actionSecretRevoke, auditedID(id)); err != nil {
		return err
	}
	if err := j.refuseSigning(ctx, func(other string) bool { return other == id }); err != nil {
		return err
	}
	for {
		r, revision, err := j.loadSecret(ctx, id, false)
		if err != nil || !r.Revoked.IsZero() {
			return err
		}
		if revision == 0 {
			return errNoSuchSecret.WithHint("see: holdfast credential list --kind join-secret")
		}
		r.Revoked = j.now()
		if done, err := j.update(ctx, who, joinSecretKey(id), revision, r); err != nil || done {
			return err
		}
	}
}

// RotateSecret records the join secret with the given ID and revokes all others, in one
// transaction. Repeating the call changes nothing.
func (j *Joining) RotateSecret(ctx context.Context, who policy.Principal, id string) (pkitypes.JoinSecretRotation, error) {
	if err := j.Administer(who, policy.JoinManage, "join secret rotate", auditedID(id)); err != nil {
		return pkitypes.JoinSecretRotation{}, err
	}
	if err := j.refuseSigning(ctx, func(other string) bool { return other != id }); err != nil {
		return pkitypes.JoinSecretRotation{}, err
	}
	for {
		if result, done, err := j.rotateOnce(ctx, who, id); err != nil || done {
			return result, err
		}
	}
}

func (j *Joining) rotateOnce(ctx context.Context, who policy.Principal, id string) (result pkitypes.JoinSecretRotation, done bool, err error) {
	own, revision, err := j.loadSecret(ctx, id, false)
	if err != nil {
		return result, false, err
	}
	var removed removal
	if _, err := j.space.Load(ctx, []byte(caspace.RemovalRow), true, &removed); err != nil {
		return result, false, err
	}
	result = pkitypes.JoinSecretRotation{ID: id, Revoked: []string{}}
	conditions := []state.Compare{caspace.Unchanged(joinSecretKey(id), revision)}
	var puts []*state.Put
	var newest mvcc.KV
	err = j.space.Scan(ctx, caspace.Prefix(caspace.JoinSecretRows), true, caspace.JSON(func(kv *mvcc.KV, r joinSecretRecord) error {
		if !r.Revoked.IsZero() {
			return nil
		}
		if kv.CreateRevision > newest.CreateRevision {
			newest = *kv
		}
		other := string(kv.Key[len(caspace.JoinSecretRows):])
		if other == id {
			return nil
		}
		r.Revoked = j.now()
		row, err := putJSON(kv.Key, r)
		puts, conditions = append(puts, row), append(conditions, caspace.Unchanged(kv.Key, kv.ModRevision))
		result.Revoked = append(result.Revoked, other)
		return err
	}))
	// A known secret is accepted only to repeat or complete its own rotation. A member may have
	// registered it after an interruption.
	switch {
	case err != nil:
		return result, false, err
	case revision == 0:
		own.Created = j.now()
	case !bytes.Equal(newest.Key, joinSecretKey(id)), slices.Contains(removed.Keys, caspace.JoinSecretRows+id), len(puts) == 0 && !own.Rotated:
		return result, false, pkitypes.ErrSecretNotNew
	case len(puts) == 0:
		return result, true, nil
	}
	for _, other := range result.Revoked {
		if err := j.o.Core.RecordControl(who, actionSecretRevoke, other); err != nil {
			return result, false, err
		}
	}
	own.By, own.Parent, own.Rotated, result.Changed = who.String(), ParentOf(who), true, true
	row, err := putJSON(joinSecretKey(id), own)
	if err == nil {
		done, err = j.commit(ctx, who, conditions, append(puts, row)...)
	}
	return result, done, err
}

func readJoinSecret(_ context.Context, id string, value []byte) (*pkitypes.Credential, error) {
	var r joinSecretRecord
	if err := caspace.Decode(&mvcc.KV{Key: joinSecretKey(id), Value: value}, &r); err != nil || !r.Revoked.IsZero() {
		return nil, err
	}
	return &pkitypes.Credential{
		ID: caspace.JoinSecretRows + id, Kind: pkitypes.KindJoinSecret, Created: r.Created, By: r.By, Parent: r.Parent, LastUsed: r.Used, Shared: true,
	}, nil
}
