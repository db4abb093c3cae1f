package storage

import "testing"

func TestCacheGrowsWithTables(t *testing.T) {
	c := newBlockCache(0, 2)
	defer c.Unref()
	for _, step := range []struct{ tables, want int64 }{{0, 64}, {255, 64}, {256, 80}, {1000, 112}, {10, 112}, {1 << 20, 160}} {
		c.count(step.tables<<20 - c.tables)
		if got := (c.MaxSize() - int64(len(c.reserved))*cacheStep) >> 20; got != step.want {
			t.Errorf("%d MiB for %d MiB of tables, want %d", got, step.tables, step.want)
		}
	}
}
