package storage

import (
	"sync"

	"github.com/cockroachdb/pebble/v2"
)

// The default cache grows by cacheStep for each cacheStepAt bytes of tables, at most cacheSteps times.
const (
	cacheStep   = 16 << 20
	cacheStepAt = 256 << 20
	cacheSteps  = 6
)

// shardBytes is what pebble's shards of one processor need, so that an index or a filter fits into each.
const shardBytes = 16 << 20

// blockCache is a cache that grows with the tables. Every seek needs their indexes and filters, a hundredth of their size: once those do not
// fit, a read of one key loads and decrypts hundreds of kilobytes. Pebble's cache has a fixed size, so what is not needed yet is reserved.
type blockCache struct {
	*pebble.Cache

	mu       sync.Mutex
	tables   int64    // bytes
	reserved []func() // each releases a step
}

// newBlockCache returns a cache of that size; 0: one that begins with DefaultCacheBytes.
func newBlockCache(size int64, processors int) *blockCache {
	if size != 0 {
		return &blockCache{Cache: pebble.NewCache(size)}
	}
	const most = DefaultCacheBytes + cacheSteps*cacheStep
	c, least := &blockCache{Cache: pebble.NewCache(most)}, DefaultCacheBytes
	if sharded := processors * shardBytes; sharded <= most { // otherwise pebble makes only a few shards
		least = max(least, sharded)
	}
	for range (most - least) / cacheStep {
		c.reserved = append(c.reserved, c.Reserve(cacheStep))
	}
	return c
}

// count is told of the bytes by which the tables have grown or shrunk. The cache never shrinks.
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
