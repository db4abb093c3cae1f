package authority

import (
	"context"
	"crypto"

	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/state"
)

func (ro *ClusterRotation) backUpNextRoot(ctx context.Context, key crypto.Signer) (state.Op, error) {
	var sealed []byte
	pem, err := certs.EncodeKey(key)
	if err == nil && ro.o.BackUpRootKey != nil {
		sealed, err = ro.o.BackUpRootKey(ctx, pem)
	}
	return putOrDelete(caspace.BackupNextRootKeyRow, sealed), err
}

func putOrDelete(key string, value []byte) state.Op {
	if value == nil {
		return caspace.Delete([]byte(key))
	}
	return state.Op{Put: caspace.Put([]byte(key), value)}
}
