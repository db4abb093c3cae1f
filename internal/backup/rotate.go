package backup

import (
	"context"
	"crypto/ed25519"
	"encoding/json"

	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/state"
)

const (
	actionRotate = "backup key replace"

	// rotationLevel is the lowest feature level at which members and standbys support rotation of
	// the signing key.
	rotationLevel = state.SecretLevel
)

// Rotate rotates both the signing key and the encryption key of backups in a single step, and
// returns the new recovery code. It exists for older clients. Existing backups contain their own
// keys, wrapped with the recovery code that was current when they were taken.
func (s *Service) Rotate(ctx context.Context, who policy.Principal) (code string, err error) {
	return CodeChange{Service: s, Rotate: true}.createAndCommit(ctx, who)
}

func (s *Service) checkLevel(ctx context.Context, level uint32) error {
	status, err := s.o.Core.Status(ctx, s.o.System)
	if err == nil && status.FeatureLevel < level {
		return state.ErrFeatureLevel.WithHint("upgrade every member to this release and finish the upgrade; to check the progress, run: holdfast upgrade status")
	}
	return err
}

// nextSigner generates the successor of signer and adds the rows that activate it to rows.
func (s *Service) nextSigner(ctx context.Context, signer ed25519.PrivateKey, rows map[string][]byte) (ed25519.PrivateKey, error) {
	_, next, err := ed25519.GenerateKey(nil)
	if err != nil {
		return nil, err
	}
	return next, s.signerRows(ctx, signer, next, rows)
}

// signerRows adds the rows that replace signer, which may be nil, with next.
func (s *Service) signerRows(ctx context.Context, signer, next ed25519.PrivateKey, rows map[string][]byte) (err error) {
	if signer != nil {
		var succession backupfile.Succession
		if _, err := s.readJSON(ctx, caspace.SignerSuccessionRow, true, &succession); err != nil {
			return err
		}
		public, _ := next.Public().(ed25519.PublicKey)
		if rows[caspace.SignerSuccessionRow], err = json.Marshal(succession.Add(signer, public)); err != nil {
			return err
		}
	}
	if s.o.Secrets == nil {
		rows[caspace.PlainSignerRow] = next.Seed()
	} else {
		rows[caspace.SealedSignerRow], err = s.o.Secrets.Seal(signerPurpose, caspace.SealedSignerRow, next.Seed())
	}
	return err
}

// readKeys fills o with a consistent set of keys. A recovery code accepts only files signed by its
// own signing key, so readKeys retries if the code changes while it reads.
func (s *Service) readKeys(ctx context.Context, local bool, o *backupfile.Options) error {
	for {
		kv, err := s.space.Get(ctx, []byte(caspace.RecoveryRow), local)
		if err != nil {
			return err
		}
		if kv != nil {
			var have Recovery
			if err := caspace.Decode(kv, &have); err != nil {
				return err
			}
			o.Recovery = &have.Recovery
		} else if len(o.Recipients) == 0 {
			return backupfile.ErrNoRecovery
		}
		if o.Signer, err = s.signer(ctx, local); err != nil {
			return err
		}
		if _, err := s.readJSON(ctx, caspace.SignerSuccessionRow, true, &o.Info.Succession); err != nil {
			return err
		}
		if again, err := s.space.Get(ctx, []byte(caspace.RecoveryRow), true); err != nil || caspace.Revision(again) == caspace.Revision(kv) {
			return err
		}
	}
}
