package catalog

import "holdfast.dev/holdfast/internal/store/mvcc"

// StoredPair returns the KV entry that a version in SpaceConsulKV holds.
func StoredPair(kv *mvcc.KV) (Pair, error) { return readPair(kv) }
