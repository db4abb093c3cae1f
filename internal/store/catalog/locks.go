package catalog

import (
	"errors"

	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// ErrHeldKey is the error of a batch that would free a key which Batch.Guard refuses. The batch
// has no effect.
var ErrHeldKey = errors.New("the session holds a key that the batch may not free")

// KeyGuard decides for which keys a caller may end a session.
type KeyGuard interface {
	MayFree(key string) bool
}

// RowSeeker finds rows of SpaceCatalog.
type RowSeeker interface {
	// FirstCatalogKey returns the key of the first row in span, or nil.
	FirstCatalogKey(span storage.Span) ([]byte, error)
}

// NextHeldKey returns the first key that a session holds and that does not sort before from.
func NextHeldKey(r RowSeeker, session, from string) (key string, ok bool, err error) {
	span := rows(tableLock, session)
	span.Start = rowKey(tableLock, session, from)
	row, err := r.FirstCatalogKey(span)
	if err != nil || row == nil {
		return "", false, err
	}
	lock, err := readLock(&mvcc.KV{Key: row})
	return lock.Key, err == nil, err
}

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
