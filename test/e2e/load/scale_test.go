package load

import (
	"context"
	"crypto/rand"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

const (
	scaleKeys   = 1_000_000
	scalePerTxn = 100
)

// TestMillionKeysStayWithinLimits writes a million keys of 32 bytes with random values of 256 bytes and measures what must not grow with their number:
// the start after kill -9, anonymous memory, the disk per byte of payload, a page of 500 with its exact count now and at
// an old revision, and a list beside a key with 100,000 versions. It prints figures and fails if one exceeds its limit.
// The gate has the same size, because fixed costs would dominate the disk usage of fewer keys.
func TestMillionKeysStayWithinLimits(t *testing.T) {
	c := fixture.WithClients(t, clustertest.Start(t, clustertest.Etcd, 1, clustertest.Flags("--quota-backend-bytes", "8589934592", "--max-txn-ops", "1000")))
	ctx, cancel := context.WithTimeout(context.Background(), time.Hour)
	defer cancel()
	cl := c.Dial()
	began := time.Now()
	fixture.InParallel(t, 8, scaleKeys/scalePerTxn, func(batch int) error {
		ops := make([]clientv3.Op, 0, scalePerTxn)
		for i := range scalePerTxn {
			ops = append(ops, clientv3.OpPut(scaleKey(batch*scalePerTxn+i), randomValue()))
		}
		_, err := cl.Txn(ctx).Then(ops...).Commit()
		return err
	})
	t.Logf("loaded %d keys in %v", scaleKeys, time.Since(began).Round(time.Second))

	page := func(rev int64) (time.Duration, *clientv3.GetResponse) {
		var best []time.Duration
		var resp *clientv3.GetResponse
		for range 21 {
			opts := []clientv3.OpOption{clientv3.WithRange(clientv3.GetPrefixRangeEnd("k")), clientv3.WithLimit(500)}
			if rev > 0 {
				opts = append(opts, clientv3.WithRev(rev))
			}
			start := time.Now()
			r, err := cl.Get(ctx, scaleKey(scaleKeys/3), opts...)
			testkit.Check(t, err)
			best, resp = append(best, time.Since(start)), r
		}
		slices.Sort(best)
		return best[len(best)/2], resp
	}
	d, resp := page(0)
	wantCount := int64(scaleKeys - scaleKeys/3)
	t.Logf("page of 500 of %d with its count: median %v", scaleKeys, d)
	if resp.Count != wantCount || len(resp.Kvs) != 500 {
		t.Errorf("count is %d, want %d; got %d keys, want 500", resp.Count, wantCount, len(resp.Kvs))
	}
	mark(t, "page of 500", d, 5*time.Millisecond)

	old := resp.Header.Revision
	fixture.InParallel(t, 8, 1000, func(batch int) error {
		ops := make([]clientv3.Op, 0, 100)
		for i := range 100 {
			ops = append(ops, clientv3.OpPut(scaleKey((batch*100+i)*7%scaleKeys), randomValue()))
		}
		_, err := cl.Txn(ctx).Then(ops...).Commit()
		return err
	})
	fixture.InParallel(t, 8, 100, func(batch int) error {
		ops := make([]clientv3.Op, 0, 100)
		for i := range 100 {
			ops = append(ops, clientv3.OpPut(scaleKey(scaleKeys+batch*100+i), randomValue()))
		}
		_, err := cl.Txn(ctx).Then(ops...).Commit()
		return err
	})
	d, resp = page(old)
	t.Logf("the same page 100,000 overwrites and 10,000 creations ago: median %v", d)
	if resp.Count != wantCount || len(resp.Kvs) != 500 {
		t.Errorf("old count is %d, want %d; got %d keys, want 500", resp.Count, wantCount, len(resp.Kvs))
	}
	mark(t, "old page of 500", d, 10*time.Millisecond)

	hot := scaleKey(scaleKeys/3 + 1)[:31] + "!" // sorts among the page's keys
	fixture.InParallel(t, 64, 100_000, func(int) error { _, err := cl.Put(ctx, hot, "hot"); return err })
	d, _ = page(0)
	t.Logf("the page with a key of 100,000 versions in it: median %v", d)
	mark(t, "page beside a hot key", d, 5*time.Millisecond)

	restart := func(what string, limit time.Duration) {
		c.Members[0].Kill()
		began := time.Now()
		c.Members[0].Start()
		took := time.Since(began)
		t.Logf("%s: %v", what, took.Round(time.Millisecond))
		mark(t, what, took, limit)
		cl = c.Dial()
	}

	// This start also replays those puts that the storage engine has not flushed, whose number varies
	// from run to run. Its limit is that of the guarantee, without the allowance for replay.
	restart("start after kill -9 and a burst of writes", 2*time.Second)
	page(0)
	t.Logf("anonymous memory after the start: %d MB", anonymous(t, c.Members[0].Process)>>20)

	now, err := cl.Get(ctx, "x")
	testkit.Check(t, err)
	_, err = cl.Compact(ctx, now.Header.Revision, clientv3.WithCompactPhysical())
	testkit.Check(t, err)
	began = time.Now()
	_, err = cl.Defragment(ctx, c.Members[0].URL(clustertest.Client))
	testkit.Check(t, err)
	t.Logf("compaction and defragmentation: %v", time.Since(began).Round(time.Millisecond))
	payload := int64(scaleKeys+10_000) * (32 + 256)
	var disk int64
	tooLarge := testkit.Poll(ctx, 10*time.Second, func() error { // replaced tables are deleted in the background
		if disk = diskUsage(t, c.Members[0].DataDir); float64(disk) > 1.5*float64(payload) {
			return fmt.Errorf("got %d bytes on disk, want at most 1.5 times the payload of %d", disk, payload)
		}
		return nil
	})
	mem := anonymous(t, c.Members[0].Process)
	entries, err := os.ReadDir(c.Members[0].DataDir)
	testkit.Check(t, err)
	for _, e := range entries {
		if e.IsDir() {
			t.Logf("  %-10s %4d MB", e.Name(), diskUsage(t, filepath.Join(c.Members[0].DataDir, e.Name()))>>20)
		}
	}
	t.Logf("on disk %d MB, %.2f times the payload; anonymous memory %d MB", disk>>20, float64(disk)/float64(payload), mem>>20)
	if tooLarge != nil {
		t.Error(tooLarge)
	}
	if mem > 300<<20 {
		t.Errorf("anonymous memory %d MB: more than 300 MB", mem>>20)
	}

	// The defragmentation has flushed all writes, so only the size of the store can delay this start.
	restart("start after kill -9", time.Second)
}

func mark(t *testing.T, what string, got, limit time.Duration) {
	t.Helper()
	if got > limit {
		t.Errorf("%s took %v, want at most %v", what, got, limit)
	}
}

func scaleKey(i int) string { return fmt.Sprintf("k%031d", i) }

func randomValue() string {
	b := make([]byte, 256)
	rand.Read(b)
	return string(b)
}

// anonymous returns the process's anonymous resident memory in bytes.
func anonymous(t *testing.T, p *testkit.Process) int64 { return statusBytes(t, p, "RssAnon") }

// statusBytes returns a size that the kernel tells of a process.
func statusBytes(t *testing.T, p *testkit.Process, name string) int64 {
	t.Helper()
	data, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.Pid()))
	testkit.Check(t, err)
	for line := range strings.Lines(string(data)) {
		var kb int64
		if _, err := fmt.Sscanf(line, name+": %d kB", &kb); err == nil {
			return kb << 10
		}
	}
	t.Fatalf("no %s in /proc/PID/status", name)
	return 0
}

func diskUsage(t *testing.T, dir string) (total int64) {
	t.Helper()
	testkit.Check(t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		total += info.Size()
		return nil
	}))
	return total
}
