package mvcc

import (
	"bytes"
	"hash/maphash"
	"sync"
)

const (
	newestBytes    = 4 << 20       // size of one generation
	newestValue    = maxSmallValue // longer values are not cached, because sending them costs more than looking them up
	newestKey      = 1 << 10       // longer keys are not cached
	newestOverhead = 80            // map overhead per entry
)

// newestCache caches the latest versions of live keys that were recently written or read. Every put
// needs the version that it replaces, and a seek through the engine's levels costs more than the
// rest of applying the put.
//
// Cached entries are accurate as of the revision field, and misses fall through to the engine. The
// cache has two generations: when the young generation is full, the old generation is dropped.
// Neither contains pointers, so the garbage collector does not scan them.
type newestCache struct {
	mu         sync.RWMutex // leaf lock
	seed       maphash.Seed
	revision   int64
	young, old generation
}

type generation struct {
	entries map[uint64]cached // indexed by key hash
	data    []byte
	size    int // length of data plus the overhead of every entry ever added
}

// cached is a record whose key and value are in generation.data.
type cached struct {
	mod, create, version, lease int64
	sub, valueLen               uint32
	at                          uint32
	keyLen, capacity            uint16 // capacity is the space reserved for the key and value
	large                       bool
}

func (c *newestCache) setup(revision int64) { c.seed, c.revision = maphash.MakeSeed(), revision }

// get looks up the latest version of key. If withValue is set, the lookup succeeds only if the
// value is also cached, and the caller owns the returned copy.
func (c *newestCache) get(key []byte, withValue bool) (rec record, ok bool) {
	hash := maphash.Bytes(c.seed, key)
	c.mu.RLock()
	defer c.mu.RUnlock()
	g, e := c.find(hash)
	if g == nil || !bytes.Equal(g.data[e.at:][:e.keyLen], key) || withValue && e.valueLen > newestValue {
		return rec, false
	}
	rec = record{mod: e.mod, create: e.create, version: e.version, lease: e.lease, sub: e.sub, live: true, large: e.large, valueLen: int(e.valueLen)}
	if withValue {
		rec.value, rec.hasValue = append(make([]byte, 0, e.valueLen), g.data[e.at:][e.keyLen:][:e.valueLen]...), true
	}
	return rec, true
}

func (c *newestCache) find(hash uint64) (*generation, cached) {
	if e, ok := c.young.entries[hash]; ok {
		return &c.young, e
	}
	if e, ok := c.old.entries[hash]; ok {
		return &c.old, e
	}
	return nil, cached{}
}

// offer caches a version that a reader found at revision, unless the space has advanced since then.
func (c *newestCache) offer(key []byte, rec *record, revision int64) {
	if !rec.live || !c.mu.TryLock() { // readers never wait for each other
		return
	}
	defer c.mu.Unlock()
	if revision == c.revision {
		c.setLocked(key, rec)
	}
}

// advance applies the changes of a batch to the cache. It is called before the batch's revision is
// published.
func (c *newestCache) advance(o *overlay, packed *packedDeletions, revision int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.revision = revision
	for _, d := range packed.all() {
		c.setLocked(d.key, &record{})
	}
	for i := range o.entries {
		if t := &o.entries[i]; t.head != 0 {
			c.setLocked(t.key, o.current(t))
		}
	}
}

func (c *newestCache) setLocked(key []byte, rec *record) {
	if len(key) > newestKey {
		return
	}
	value := rec.value
	if rec.valueLen > newestValue {
		value = nil
	}
	hash, size := maphash.Bytes(c.seed, key), len(key)+len(value)
	g, e := c.find(hash)
	if g != nil && (!rec.live || size > int(e.capacity)) {
		delete(g.entries, hash)
		g = nil
	}
	if !rec.live {
		return
	}
	if g == nil {
		g, e = c.allocateLocked(size)
	}
	e.mod, e.create, e.version, e.lease, e.sub = rec.mod, rec.create, rec.version, rec.lease, rec.sub
	e.keyLen, e.valueLen, e.large = uint16(len(key)), uint32(rec.valueLen), rec.large
	copy(g.data[e.at:], key)
	copy(g.data[e.at:][len(key):], value)
	g.entries[hash] = e
}

// allocateLocked returns a new entry with space for size bytes.
func (c *newestCache) allocateLocked(size int) (*generation, cached) {
	g := &c.young
	if g.size+size+newestOverhead > newestBytes {
		c.young, c.old = c.old, c.young
		clear(g.entries)
		g.data, g.size = g.data[:0], 0
	}
	if g.entries == nil {
		g.entries = map[uint64]cached{}
	}
	e := cached{at: uint32(len(g.data)), capacity: uint16(size)}
	g.data = append(g.data, make([]byte, size)...)
	g.size += size + newestOverhead
	return g, e
}
