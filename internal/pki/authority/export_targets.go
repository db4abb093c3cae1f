package authority

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/state"
)

// This file records who has exported a CA or added a key slot to a member.

func textDigest(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:8])
}

func (b *base) recordAddition(ctx context.Context, who policy.Principal, key string) error {
	return b.space.Store(ctx, []byte(key), pkitypes.Addition{By: who.String(), Parent: ParentOf(who), Created: b.now()})
}

// recordExport records that who has a copy of the key of n. A full store must not prevent an admin
// from moving a CA out of it, so such an export appears only in the audit log.
func (b *base) recordExport(ctx context.Context, who policy.Principal, n *CA) error {
	err := b.recordAddition(ctx, who, caspace.ExportedRows+certs.KeyDigest(n.Certificate())+"/"+textDigest(who.String()))
	if errors.Is(err, state.ErrNoSpace) {
		b.o.Log.Warn("cannot record the export of a CA as a credential", "name", n.Name, "error", err)
		return nil
	}
	return err
}

// exportRows returns the rows that describe the exports of the key of n.
func exportRows(n *CA) CredentialRows {
	issuer := certs.KeyDigest(n.Certificate())
	removal := "retire the key with `holdfast rotate ca " + n.baseName() + "`, and finish that rotation"
	if n.Mode == pkitypes.ModeExternal {
		removal = "move to a new CA, have the parent CA revoke this one, and run `holdfast ca disable " + n.Name + "`"
	}
	read := func(_ context.Context, name string, value []byte) (*pkitypes.Credential, error) {
		var a pkitypes.Addition
		if err := json.Unmarshal(value, &a); err != nil || n.Mode == pkitypes.ModeExternal && n.Ended != nil {
			return nil, err
		}
		c := a.ExportTarget(pkitypes.KindCAExport, n.Name+"/"+name, n.Name, removal)
		c.Authority, c.Expires = n.Name, n.Certificate().NotAfter
		return &c, nil
	}
	return CredentialRows{Prefix: caspace.ExportedRows + issuer + "/", Kinds: []string{pkitypes.KindCAExport}, Read: read}
}

func keySlotKey(member uint64, key string) string {
	return caspace.KeySlotRows + memberName(member) + "/" + textDigest(key)
}

// RecordKeySlot records that who has added a slot for the key with the given ID to the keyring of a
// member. Keyrings can change without a quorum, so a failure only leaves the slot unattributed.
func (in *Inventory) RecordKeySlot(ctx context.Context, who policy.Principal, member uint64, key string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*time.Second)
	defer cancel()
	if err := in.recordAddition(ctx, who, keySlotKey(member, key)); err != nil {
		in.o.Log.Warn("cannot record who added a key slot", "member", memberName(member), "error", err)
	}
}

// KeySlotAddition returns what RecordKeySlot has recorded, or the zero value.
func (in *Inventory) KeySlotAddition(ctx context.Context, member uint64, key string) (a pkitypes.Addition, err error) {
	_, err = in.space.Load(ctx, []byte(keySlotKey(member, key)), true, &a)
	return a, err
}

// addExportTargets adds the export targets of Options.ExportTargets that match q to its last page.
func (in *Inventory) addExportTargets(ctx context.Context, q pkitypes.CredentialQuery, created func(*pkitypes.Credential) (bool, error), page *pkitypes.CredentialPage) error {
	if in.o.ExportTargets == nil || page.Next != "" || q.Shared || q.Kind != "" && !slices.Contains(pkitypes.ExportTargetKinds(), q.Kind) {
		return nil
	}
	found, err := in.o.ExportTargets(ctx, q.Kind)
	if err != nil {
		return err
	}
	page.Unlisted = found.Unlisted
	for _, c := range found.Credentials {
		if ok, err := created(&c); err != nil {
			return err
		} else if ok && (q.Kind == "" || q.Kind == c.Kind) {
			page.Credentials = append(page.Credentials, c)
		}
	}
	return nil
}
