package kmskeys

import (
	"context"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/state"
)

// ErrEncryptionInUse is returned by ForgetEncryption while the configuration is still needed.
var ErrEncryptionInUse = fault.New(fault.Conflict, "the encryption configuration is still needed")

// ForgetEncryption removes the encryption configuration from the cluster's state. It fails if any
// member still declares a configuration or any value is still encrypted by the store. Afterwards,
// values that clients encrypted themselves are stored and returned unchanged.
func (s *Keys) ForgetEncryption(ctx context.Context, who policy.Principal) error {
	if err := s.mayManage(who, "encryption forget"); err != nil {
		return err
	}
	e, err := s.o.Core.Encryption.Encryption(ctx, who)
	if err != nil {
		return err
	}
	switch {
	case e == nil:
		return core.ErrNoEncryption
	case e.Epoch != 0:
		return ErrEncryptionInUse.WithHint("%d members have an encryption configuration; restart them without --encryption-provider-config", e.Declared)
	}
	mark, err := s.space.Get(ctx, state.EncryptionPrefixKey(), false)
	if err != nil || mark == nil {
		return err
	}
	for from, revision := []byte(nil), int64(0); ; {
		step, err := s.o.Core.Encryption.AuditEncryption(ctx, who, from, revision)
		if err != nil {
			return err
		}
		for _, c := range step.Counts {
			if c.Stored != "identity" && !c.Foreign {
				return ErrEncryptionInUse.WithHint("values of %s are stored as %s: put `identity: {}` first in the configuration, run `holdfast seal reencrypt`, then remove the configuration. "+
					"If the values were encrypted by kube-apiserver rather than by Holdfast, run: holdfast seal encryption forget --unknown-keys", c.Resource, c.Stored)
			}
		}
		if from, revision = step.Next, step.Revision; from == nil {
			break
		}
	}
	if err := s.o.Core.RecordControl(who, "encryption forget", ""); err != nil {
		return err
	}
	done, err := s.space.Txn(ctx, []state.Compare{
		caspace.Unchanged(mark.Key, mark.ModRevision), // every declaration updates this row
		{Span: caspace.Prefix(state.EncryptionRows), Target: state.CompareCreate},
	}, caspace.Delete(mark.Key))
	if err == nil && !done {
		return ErrEncryptionInUse.WithHint("a member registered an encryption configuration concurrently")
	}
	return err
}

// ForgetEncryptionKeys makes the store forget the names of all keys that are not in the active
// configuration. Values that refer to other keys are then treated as encrypted by a client and are
// served unchanged. No values are modified, so declaring the keys again reverses the operation.
func (s *Keys) ForgetEncryptionKeys(ctx context.Context, who policy.Principal) error {
	const action = "encryption forget keys"
	if err := s.mayManage(who, action); err != nil {
		return err
	}
	mark, err := s.space.Get(ctx, state.EncryptionPrefixKey(), false)
	if err != nil {
		return err
	}
	e, err := s.o.Core.Encryption.Encryption(ctx, who)
	switch {
	case err != nil:
		return err
	case e == nil || mark == nil:
		return core.ErrNoEncryption
	case e.Set == nil:
		return state.ErrEncryptionUnreadable
	case e.Same < e.Declared:
		return ErrEncryptionInUse.WithHint("the members have different encryption configurations; start all members with the same file, or remove the file from all members")
	}
	if err := s.o.Core.RecordControl(who, action, ""); err != nil {
		return err
	}
	record := state.EncryptionRecord(e.At(state.EncryptionLevel)) // e.Set contains no previous keys
	done, err := s.space.Txn(ctx, []state.Compare{caspace.Unchanged(mark.Key, mark.ModRevision)}, record...)
	if err == nil && !done {
		return ErrEncryptionInUse.WithHint("a member registered an encryption configuration concurrently")
	}
	return err
}
