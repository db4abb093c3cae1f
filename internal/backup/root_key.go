package backup

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// rootKeyWait is how long the creation of a recovery code waits for the member that holds the root
// CA key to encrypt it for the new code, so that the next backup includes the key.
const rootKeyWait = 3 * time.Second

func (s *Service) awaitRootKey(ctx context.Context, code string) {
	if s.o.Secrets == nil {
		return // the cluster has no root CA
	}
	ctx, cancel := context.WithTimeout(ctx, rootKeyWait)
	defer cancel()
	for range wait.NowAndEvery(ctx, rootKeyWait/30) {
		have, next := rootKey{}, rootKey{Code: code} // there may be no staged root
		err := s.KeepRootKey(ctx)
		if err == nil {
			_, err = s.readJSON(ctx, caspace.BackupRootKeyRow, true, &have)
		}
		if err == nil {
			_, err = s.readJSON(ctx, caspace.BackupNextRootKeyRow, true, &next)
		}
		if err != nil || have.Code == code && next.Code == code {
			return // on error, the member that holds the key retries later
		}
	}
}

// rootKey is the key of the cluster's root CA, encrypted for the holder of the recovery code.
type rootKey struct {
	Code   string `json:"code"`
	Sealed []byte `json:"sealed"`
	// Recovery is the value that caspace.RecoveryRow had before the code was replaced. If no member
	// has the key, nothing encrypts it for the new code, and only the previous code opens it.
	Recovery json.RawMessage `json:"recovery,omitempty"`
}

// keepOpenable adds a write to rows after which the root key still opens with the recovery code in
// previous, and returns the conditions of that write.
func (s *Service) keepOpenable(ctx context.Context, previous *mvcc.KV, rows map[string][]byte) ([]state.Compare, error) {
	kv, err := s.space.Get(ctx, []byte(caspace.BackupRootKeyRow), true)
	if err != nil || kv == nil || previous == nil {
		return nil, err
	}
	var key rootKey
	var recovery Recovery
	if err := cmp.Or(caspace.Decode(kv, &key), caspace.Decode(previous, &recovery)); err != nil || key.Code != recovery.Code {
		return nil, err
	}
	key.Recovery = previous.Value
	rows[caspace.BackupRootKeyRow], err = json.Marshal(key)
	return []state.Compare{caspace.Unchanged(kv.Key, kv.ModRevision)}, err
}

// KeepRootKey stores an encrypted copy of the root CA key in the replicated state, so that every
// backup includes the key even though only one member holds it. The key of a staged root is stored
// in the same way. KeepRootKey is called periodically and writes only when the recovery code has
// changed.
func (s *Service) KeepRootKey(ctx context.Context) error {
	if err := s.keepKey(ctx, caspace.BackupRootKeyRow, s.o.RootKey); err != nil {
		return err
	}
	return s.keepKey(ctx, caspace.BackupNextRootKeyRow, s.o.NextRootKey)
}

func (s *Service) keepKey(ctx context.Context, row string, key func() ([]byte, bool, error)) error {
	code, err := s.recoveryCodeID(ctx)
	if err != nil || code == "" || key == nil {
		return err
	}
	var have rootKey
	if _, err := s.readJSON(ctx, row, true, &have); err != nil || have.Code == code {
		return err
	}
	rotation, err := s.space.Get(ctx, []byte(caspace.ClusterRotationRow), true) // changes with every root
	if err != nil {
		return err
	}
	pem, ok, err := key()
	if err != nil || !ok {
		return err
	}
	value, err := s.sealRootKey(ctx, row, pem)
	if err != nil || value == nil {
		return err
	}
	done, err := s.putIf(ctx, []state.Compare{caspace.Unchanged([]byte(caspace.ClusterRotationRow), caspace.Revision(rotation))}, map[string][]byte{row: value})
	if done {
		s.o.Log.Info("backups now include the key of the cluster's root CA", "code", code, "row", row)
	}
	return err
}

// SealNextRootKey returns the value of caspace.BackupNextRootKeyRow for the given key, or nil if
// backups cannot include the key yet.
func (s *Service) SealNextRootKey(ctx context.Context, pem []byte) ([]byte, error) {
	return s.sealRootKey(ctx, caspace.BackupNextRootKeyRow, pem)
}

func (s *Service) sealRootKey(ctx context.Context, row string, pem []byte) ([]byte, error) {
	if row == caspace.BackupNextRootKeyRow { // an older release would leave this row stale when the root changes
		if status, err := s.o.Core.Status(ctx, s.o.System); err != nil || status.FeatureLevel < rotationLevel {
			return nil, err
		}
	}
	var recovery Recovery
	if ok, err := s.readJSON(ctx, caspace.RecoveryRow, true, &recovery); err != nil || !ok {
		return nil, err
	}
	sealed, err := recovery.Encrypt(pem)
	if err != nil {
		return nil, err
	}
	return json.Marshal(rootKey{Code: recovery.Code, Sealed: sealed})
}

// OpenRootKey decrypts a row written by KeepRootKey and returns the key as PEM. If the row is
// encrypted for a previous recovery code, OpenRootKey tries codes.
func OpenRootKey(row []byte, decrypt func([]byte) ([]byte, error), codes ...seal.Secret) ([]byte, error) {
	var r rootKey
	if err := json.Unmarshal(row, &r); err != nil {
		return nil, fmt.Errorf("cannot decode row %s: %w", caspace.BackupRootKeyRow, err)
	}
	for _, code := range codes {
		if previous, err := RootOpener(r.Recovery, code); err == nil {
			decrypt = previous
		}
	}
	return decrypt(r.Sealed)
}

var errNoSealedRootKey = fault.New(fault.NotFound, "the backups do not include the root key for the current recovery code").
	WithHint("send the request without --code-file to the member that has the key, or create a new root with `holdfast rotate ca`")

// SealedRootKey returns the rows with which the recovery code decrypts the root key.
func (s *Service) SealedRootKey(ctx context.Context, who policy.Principal) (out backuptypes.SealedRootKey, err error) {
	if err := s.allow(who, policy.BackupManage, "root key export", "encrypted for the recovery code"); err != nil {
		return out, err
	}
	var recovery Recovery
	var key rootKey
	_, err1 := s.readJSON(ctx, caspace.RecoveryRow, false, &recovery)
	ok, err2 := s.readJSON(ctx, caspace.BackupRootKeyRow, false, &key)
	if err := cmp.Or(err1, err2); err != nil {
		return out, err
	}
	switch {
	case ok && key.Code == recovery.Code:
		out.Recovery, err1 = json.Marshal(recovery)
	case key.Recovery != nil:
		out.Recovery = key.Recovery
	default:
		return out, errNoSealedRootKey
	}
	out.Key, err2 = json.Marshal(key)
	return out, cmp.Or(err1, err2)
}
