package backup

import (
	"context"
	"crypto/ed25519"
	"encoding/json"

	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/state"
)

const (
	successionRow = "backup/succession" // a backupfile.Succession
	actionRotate  = "backup key replace"

	// rotationLevel is the feature level from which members and standbys follow another signer.
	rotationLevel = state.SecretLevel
)

// Rotate replaces both keys of backups in one step, for earlier clients: the key that signs them,
// and the key that they are encrypted for. It returns the new recovery code. Earlier backups carry
// their keys with them, wrapped by the code of their time.
func (s *Service) Rotate(ctx context.Context, who policy.Principal) (code string, err error) {
	return CodeChange{Service: s, Rotate: true}.atOnce(ctx, who)
}

func (s *Service) checkRotationLevel(ctx context.Context) error {
	status, err := s.o.Core.Status(ctx, s.o.System)
	if err == nil && status.FeatureLevel < rotationLevel {
		return state.ErrFeatureLevel.WithHint("every member has to run this release, and the upgrade has to be finished: holdfast upgrade status")
	}
	return err
}

// nextSigner creates the successor of signer and adds the rows that put it in force to rows.
func (s *Service) nextSigner(ctx context.Context, signer ed25519.PrivateKey, rows map[string][]byte) (ed25519.PrivateKey, error) {
	var succession backupfile.Succession
	if _, err := s.readJSON(ctx, successionRow, true, &succession); err != nil {
		return nil, err
	}
	public, next, err := ed25519.GenerateKey(nil)
	if err != nil {
		return nil, err
	}
	if rows[successionRow], err = json.Marshal(succession.Add(signer, public)); err != nil {
		return nil, err
	}
	if s.o.Secrets == nil {
		rows[openSigner] = next.Seed()
	} else {
		rows[sealedSigner], err = s.o.Secrets.Seal(signerPurpose, sealedSigner, next.Seed())
	}
	return next, err
}

// readKeys gives o the keys of one moment: a code opens no file that the signer of another code has signed.
func (s *Service) readKeys(ctx context.Context, local bool, o *backupfile.Options) error {
	for {
		kv, err := s.row(ctx, RecoveryRow, local)
		if err != nil {
			return err
		}
		if kv != nil {
			var have Recovery
			if err := decodeRow(kv, &have); err != nil {
				return err
			}
			o.Recovery = &have.Recovery
		} else if len(o.Recipients) == 0 {
			return backupfile.ErrNoRecovery
		}
		if o.Signer, err = s.signer(ctx, local); err != nil {
			return err
		}
		if _, err := s.readJSON(ctx, successionRow, true, &o.Info.Succession); err != nil {
			return err
		}
		if again, err := s.row(ctx, RecoveryRow, true); err != nil || revisionOf(again) == revisionOf(kv) {
			return err
		}
	}
}
