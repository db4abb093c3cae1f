package catalog

import (
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// lockRows returns the span of the locks that a session holds, or of all locks if session is empty.
func lockRows(session string) storage.Span {
	if session == "" {
		return rows(tableLock)
	}
	return rows(tableLock, session)
}

// readLock returns the key and the session of a row of tableLock.
func readLock(kv *mvcc.KV) (Pair, error) {
	parts, err := keyParts(kv.Key, 2)
	if err != nil {
		return Pair{}, err
	}
	return Pair{Session: parts[0], Key: parts[1]}, nil
}
