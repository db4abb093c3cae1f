package backupfile

import (
	"context"
	"crypto/ed25519"

	"holdfast.dev/holdfast/internal/security/seal"
)

// NewRecovery draws a recovery code for the backups that signer signs. The code is shown once and kept nowhere.
func NewRecovery(ctx context.Context, signer ed25519.PublicKey) (Recovery, seal.Secret, error) {
	code, kek, err := seal.NewRecoveryCode()
	if err != nil {
		return Recovery{}, seal.Secret{}, err
	}
	var r Recovery
	err = r.Generate(ctx, signer, kek)
	return r, code, err
}
