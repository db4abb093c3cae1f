package authority

import (
	"context"
	"crypto"

	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/store/state"
)

// Rows of the package backup. Those with the keys of roots change in the transactions that change the roots, so a backup of any moment has the
// keys that belong to it.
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
		return deleteRow([]byte(key))
	}
	return state.Op{Put: put([]byte(key), value)}
}
