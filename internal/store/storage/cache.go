package storage

import (
	"sync"

	"github.com/cockroachdb/pebble/v2"
)

// The cache starts at DefaultCacheBytes, and grows in steps once the data exceeds smallStoreBytes.
const (
	cacheStep       = 16 << 20
	smallStoreBytes = 128 << 20
)

// shardBytes is the cache size needed per processor so that each of Pebble's shards can hold an
// index or filter block.
const shardBytes = 16 << 20

// blockCache is a block cache that grows with the data. Every write looks up its key, and a miss has to
// read, decrypt and decompress a block. Pebble's cache cannot be resized, so blockCache creates the
// cache at the maximum size and reserves the unused portion.
type blockCache struct {
	*pebble.Cache

	mu       sync.Mutex
	size     int64    // current size
	reserved []func() // each function releases one cacheStep
}

// newBlockCache returns a cache that grows to the given size.
func newBlockCache(most int64, processors int) *blockCache {
	c, least := &blockCache{Cache: pebble.NewCache(most), size: most}, int64(DefaultCacheBytes)
	if sharded := int64(processors) * shardBytes; sharded <= most { // otherwise Pebble creates only a few shards
		least = max(least, sharded)
	}
	for ; c.size-cacheStep >= least; c.size -= cacheStep {
		c.reserved = append(c.reserved, c.Reserve(cacheStep))
	}
	return c
}

// FitCache grows the cache for the given amount of data that requests are likely to read. The size of
// the tables is no guide, because the cache holds uncompressed blocks. The cache never shrinks.
func (e *Engine) FitCache(data int64) { handlesOf(e).cache.fit(data) }

func (c *blockCache) fit(data int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for len(c.reserved) > 0 && c.size+cacheStep <= DefaultCacheBytes+(data-smallStoreBytes)*5/4 {
		c.reserved[0]()
		c.reserved, c.size = c.reserved[1:], c.size+cacheStep
	}
}

func tableBytes(tables []pebble.TableInfo) (sum int64) {
	for i := range tables {
		sum += int64(tables[i].Size)
	}
	return sum
}
