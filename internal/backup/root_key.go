package backup

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"holdfast.dev/holdfast/internal/store/state"
)

// rootKeyWait is how long a new recovery code waits for the member that has the root's key, so that the next backup has it.
const rootKeyWait = 3 * time.Second

func (s *Service) awaitRootKey(ctx context.Context, code string) {
	if s.o.Secrets == nil {
		return // there is no root
	}
	ctx, cancel := context.WithTimeout(ctx, rootKeyWait)
	defer cancel()
	tick := time.NewTicker(rootKeyWait / 30)
	defer tick.Stop()
	for {
		have, next := rootKey{}, rootKey{Code: code} // there may be no next one
		err := s.KeepRootKey(ctx)
		if err == nil {
			_, err = s.readJSON(ctx, RootKeyRow, true, &have)
		}
		if err == nil {
			_, err = s.readJSON(ctx, NextRootKeyRow, true, &next)
		}
		if err != nil || have.Code == code && next.Code == code {
			return // the member that has it tries again
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// rootKey is the key of the cluster's root, encrypted for the holder of the recovery code.
type rootKey struct {
	Code   string `json:"code"`
	Sealed []byte `json:"sealed"`
}

// rotationRow is the authority's: it changes whenever a root does.
const rotationRow = "rotation/ca"

// KeepRootKey puts the key of the cluster's root, which one member has, where every backup has it too; and so that of a root that is staged. It is
// called again and again, and writes when there is a new recovery code.
func (s *Service) KeepRootKey(ctx context.Context) error {
	if err := s.keepKey(ctx, RootKeyRow, s.o.RootKey); err != nil {
		return err
	}
	return s.keepKey(ctx, NextRootKeyRow, s.o.NextRootKey)
}

func (s *Service) keepKey(ctx context.Context, row string, key func() ([]byte, bool, error)) error {
	code, err := s.code(ctx)
	if err != nil || code == "" || key == nil {
		return err
	}
	var have rootKey
	if _, err := s.readJSON(ctx, row, true, &have); err != nil || have.Code == code {
		return err
	}
	rotation, err := s.row(ctx, rotationRow, true)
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
	done, err := s.putIf(ctx, []state.Compare{unchanged(rotationRow, rotation)}, map[string][]byte{row: value})
	if done {
		s.o.Log.Info("the key of the cluster's root is in its backups from now on", "code", code, "row", row)
	}
	return err
}

// SealNextRootKey returns the value of NextRootKeyRow for a key; nil if backups cannot have it yet.
func (s *Service) SealNextRootKey(ctx context.Context, pem []byte) ([]byte, error) {
	return s.sealRootKey(ctx, NextRootKeyRow, pem)
}

func (s *Service) sealRootKey(ctx context.Context, row string, pem []byte) ([]byte, error) {
	if row == NextRootKeyRow { // an earlier release would leave that row behind when the root changes
		if status, err := s.o.Core.Status(ctx, s.o.System); err != nil || status.FeatureLevel < rotationLevel {
			return nil, err
		}
	}
	var recovery Recovery
	if ok, err := s.readJSON(ctx, RecoveryRow, true, &recovery); err != nil || !ok {
		return nil, err
	}
	sealed, err := recovery.Encrypt(pem)
	if err != nil {
		return nil, err
	}
	return json.Marshal(rootKey{Code: recovery.Code, Sealed: sealed})
}

// OpenRootKey returns the key that KeepRootKey has put into a row, as PEM.
func OpenRootKey(row []byte, decrypt func([]byte) ([]byte, error)) ([]byte, error) {
	var r rootKey
	if err := json.Unmarshal(row, &r); err != nil {
		return nil, fmt.Errorf("the row %s: %w", RootKeyRow, err)
	}
	return decrypt(r.Sealed)
}
