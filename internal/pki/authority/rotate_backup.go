package authority

import (
	"context"
	"crypto"

	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/state"
)

// These rows belong to package backup. The rows that hold root keys are updated in the same
// transactions as the roots, so a backup of any point in time contains the matching keys.
const (
	backupRootRow       = "backup/root-key"
	backupNextRootRow   = "backup/root-key-next"
	backupSignerRow     = "secret/backup/signer"
	backupSuccessionRow = "backup/succession"
)

func (ro *ClusterRotation) backUpNextRoot(ctx context.Context, key crypto.Signer) (state.Op, error) {
	var sealed []byte
	pem, err := certs.EncodeKey(key)
	if err == nil && ro.o.BackUpRootKey != nil {
		sealed, err = ro.o.BackUpRootKey(ctx, pem)
	}
	return putOrDelete(backupNextRootRow, sealed), err
}

func putOrDelete(key string, value []byte) state.Op {
	if value == nil {
		return caspace.Delete([]byte(key))
	}
	return state.Op{Put: caspace.Put([]byte(key), value)}
}
