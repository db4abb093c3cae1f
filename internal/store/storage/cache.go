package storage

import (
	"sync"

	"github.com/cockroachdb/pebble/v2"
)

// The default cache grows by cacheStep for each cacheStepAt bytes of tables, at most cacheSteps
// times.
const (
	cacheStep   = 16 << 20
	cacheStepAt = 256 << 20
	cacheSteps  = 6
)

// shardBytes is the cache size needed per processor so that each of Pebble's shards can hold an
// index or filter block.
const shardBytes = 16 << 20

// blockCache is a block cache that grows with the size of the tables. Every seek needs the index
// and filter blocks, which make up about 1% of the table size. If these blocks do not fit in the
// cache, reading one key loads and decrypts hundreds of kilobytes. Pebble's cache cannot be
// resized, so blockCache creates the cache at the maximum size and reserves the unused portion.
type blockCache struct {
	*pebble.Cache

	mu       sync.Mutex
	tables   int64    // total table size in bytes
	reserved []func() // each function releases one cacheStep
}

// newBlockCache returns a cache of the given size. If size is 0, the cache starts at
// DefaultCacheBytes and grows.
func newBlockCache(size int64, processors int) *blockCache {
	if size != 0 {
		return &blockCache{Cache: pebble.NewCache(size)}
	}
	const most = DefaultCacheBytes + cacheSteps*cacheStep
	c, least := &blockCache{Cache: pebble.NewCache(most)}, DefaultCacheBytes
	if sharded := processors * shardBytes; sharded <= most { // otherwise Pebble creates only a few shards
		least = max(least, sharded)
	}
	for range (most - least) / cacheStep {
		c.reserved = append(c.reserved, c.Reserve(cacheStep))
	}
	return c
}

// count records a change in the total table size and grows the cache if needed. The cache never
// shrinks.
func (c *blockCache) count(bytes int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.tables += bytes
	for len(c.reserved) > 0 && int64(cacheSteps-len(c.reserved)) < c.tables/cacheStepAt {
		c.reserved[0]()
		c.reserved = c.reserved[1:]
	}
}

func tableBytes(tables []pebble.TableInfo) (sum int64) {
	for i := range tables {
		sum += int64(tables[i].Size)
	}
	return sum
}
