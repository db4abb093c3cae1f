package access

import "maps"

const shards = 256

// table is a map that is cheap to copy. A copy shares its shards with the original until it
// modifies them, so a login costs a small fraction of the number of tokens.
type table struct {
	shards [shards]map[string]*entry
	owned  [shards / 64]uint64 // the shards that this copy may modify
	len    int
}

// shardOf returns the shard of a key, using the FNV-1a hash.
func shardOf(key string) uint32 {
	h := uint32(2166136261)
	for i := range len(key) {
		h = (h ^ uint32(key[i])) * 16777619
	}
	return (h ^ h>>16) % shards
}

func (t *table) get(key string) *entry {
	if t.len == 0 {
		return nil
	}
	return t.shards[shardOf(key)][key]
}

// set stores e under key, or deletes key if e is nil.
func (t *table) set(key string, e *entry) {
	i := shardOf(key)
	if bit := uint64(1) << (i % 64); t.owned[i/64]&bit == 0 {
		own := make(map[string]*entry, len(t.shards[i])+1)
		maps.Copy(own, t.shards[i])
		t.shards[i] = own
		t.owned[i/64] |= bit
	}
	t.len -= len(t.shards[i])
	if e == nil {
		delete(t.shards[i], key)
	} else {
		t.shards[i][key] = e
	}
	t.len += len(t.shards[i])
}

// each yields all entries in an unspecified order.
func (t *table) each(yield func(*entry) bool) {
	for i := range t.shards {
		for _, e := range t.shards[i] {
			if !yield(e) {
				return
			}
		}
	}
}
