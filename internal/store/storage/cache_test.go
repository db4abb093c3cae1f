package storage

import "testing"

func TestCacheGrowsWithData(t *testing.T) {
	c := newBlockCache(512<<20, 2)
	defer c.Unref()
	for _, step := range []struct{ data, want int64 }{{0, 64}, {140, 64}, {141, 80}, {384, 384}, {10, 384}, {1 << 20, 512}} {
		c.fit(step.data << 20)
		if got := (c.MaxSize() - int64(len(c.reserved))*cacheStep) >> 20; got != step.want {
			t.Errorf("%d MiB for %d MiB of data, want %d", got, step.data, step.want)
		}
	}
}
