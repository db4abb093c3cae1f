package load

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/record"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

const (
	growthHot     = 10_000 // keys that are in use, of those that there are
	growthPayload = 32 + 256
)

// grown is what a member with a number of keys costs.
type grown struct {
	keys                       int
	start                      time.Duration
	memory                     int64   // bytes, at most
	disk                       float64 // the data directory, times the payload
	read, put, hotRead, hotPut float64 // µs of CPU
	page                       float64
}

// TestCostByNumberOfKeysIsReported measures what should not grow with the number of keys, from 10,000 keys on.
func TestCostByNumberOfKeysIsReported(t *testing.T) {
	var all []grown
	for keys, most := growthHot, sample.Pick(100_000, 10_000_000); keys <= most; keys *= 10 {
		if !t.Run(strconv.Itoa(keys), func(t *testing.T) { all = append(all, grow(t, keys)) }) {
			return
		}
	}
	for _, g := range all {
		record.Row(t, "growth", "%s | %d | %d | %.2f | %.0f | %.0f | %.0f | %.0f | %.0f",
			fixture.Thousands(g.keys), g.start.Milliseconds(), g.memory>>20, g.disk, g.read, g.put, g.hotRead, g.hotPut, g.page)
	}
	if len(all) > 0 {
		g := all[len(all)-1]
		record.Target(t, "large-restart", g.start <= 2*time.Second, "With %s keys, the member counted all keys %s after its start.", fixture.Thousands(g.keys), fixture.Rounded(g.start))
	}
}

// scattered returns key i. Keys do not come in their order, which would spare the engine its compactions.
func scattered(i int) string { return scaleKey(int(uint32(i) * 2654435761)) }

func grow(t *testing.T, keys int) grown {
	c := fixture.WithClients(t, clustertest.Start(t, clustertest.Etcd, 1, clustertest.Flags("--quota-backend-bytes", strconv.Itoa(32<<30))))
	ctx, cl, g := t.Context(), c.Dial(), grown{keys: keys}
	began := time.Now()
	fill(c, keys, keys)
	awaitIdle(t, c.Members[0].Process)
	t.Logf("written in %v, with %v of CPU", time.Since(began).Round(time.Second), fixture.CPUTime(t, c.Members[0].Process).Round(time.Second))
	g.disk = float64(diskUsage(t, c.Members[0].DataDir)) / float64(keys*growthPayload)

	cost := func(n int, request func() error) float64 { // with the flushes and compactions that follow
		before := fixture.CPUTime(t, c.Members[0].Process)
		fixture.InParallel(t, 64, n, func(int) error { return request() })
		awaitIdle(t, c.Members[0].Process)
		return float64((fixture.CPUTime(t, c.Members[0].Process) - before).Microseconds()) / float64(n)
	}
	// Clients run concurrently, so each request has its own source.
	seed := fixture.Random(t).Uint64()
	var draws atomic.Uint64
	draw := func(n int) int { return rand.New(rand.NewPCG(seed, draws.Add(1))).IntN(n) }
	read := func(among int) func() error {
		return func() error {
			r, err := cl.Get(ctx, scattered(draw(among)))
			if err == nil && len(r.Kvs) != 1 {
				err = fmt.Errorf("got %v, want one key", r)
			}
			return err
		}
	}
	put := func(among int) func() error {
		return func() error { _, err := cl.Put(ctx, scattered(draw(among)), randomValue()); return err }
	}
	requests := sample.Pick(5000, 100_000) // of each kind
	g.hotRead, g.read = cost(requests, read(growthHot)), cost(requests, read(keys))
	g.page = cost(requests/50, func() error {
		r, err := cl.Get(ctx, scaleKey(draw(1<<31)), clientv3.WithRange("l"), clientv3.WithLimit(500))
		if err == nil && len(r.Kvs) != 500 {
			err = fmt.Errorf("a page has %d keys, want 500", len(r.Kvs))
		}
		return err
	})
	g.hotPut, g.put = cost(requests, put(growthHot)), cost(requests, put(keys))
	g.memory = peakMemory(t, c.Members[0].Process)

	c.Members[0].Kill()
	began = time.Now()
	c.Members[0].Start()
	count, err := c.Dial().Get(ctx, "k", clientv3.WithPrefix(), clientv3.WithCountOnly())
	g.start = time.Since(began)
	if err != nil || count.Count != int64(keys) {
		t.Fatalf("after kill -9: got %v (%v), want %d keys", count, err, keys)
	}
	t.Logf("%+v; the start took %v of CPU", g, fixture.CPUTime(t, c.Members[0].Process))
	return g
}

// fill writes versions of the first keys in turn, many in a transaction.
func fill(c *fixture.TestCluster, versions, keys int) {
	cl := c.Dial()
	fixture.InParallel(c.T, 8, versions/scalePerTxn, func(batch int) error {
		ops := make([]clientv3.Op, scalePerTxn)
		for i := range ops {
			ops[i] = clientv3.OpPut(scattered((batch*scalePerTxn+i)%keys), randomValue())
		}
		_, err := cl.Txn(c.T.Context()).Then(ops...).Commit()
		return err
	})
}

// awaitIdle returns when a member has next to nothing to do.
func awaitIdle(t *testing.T, p *testkit.Process) {
	for before := time.Duration(-time.Hour); t.Context().Err() == nil; fixture.Wait(t.Context(), time.Second) {
		now := fixture.CPUTime(t, p)
		if now-before <= 30*time.Millisecond {
			return
		}
		before = now
	}
}

// peakMemory returns the most that a process has had resident, in bytes.
func peakMemory(t *testing.T, p *testkit.Process) int64 { return statusBytes(t, p, "VmHWM") }

// TestLargeCompactionLetsPutsContinue checks that puts go on at a steady rate while all but a hundredth of the versions are compacted and removed.
func TestLargeCompactionLetsPutsContinue(t *testing.T) {
	versions := sample.Pick(100_000, 10_000_000)
	c := fixture.WithClients(t, clustertest.Start(t, clustertest.Etcd, 1, clustertest.Flags("--quota-backend-bytes", strconv.Itoa(32<<30))))
	fill(c, versions, versions/100)
	awaitIdle(t, c.Members[0].Process)
	cl, quiet := c.Dial(), startQuietClient(c, quietOptions{})
	t.Logf("puts before: %v", quiet.measureFor(sample.Pick(time.Second, 10*time.Second)))

	now, err := cl.Get(t.Context(), "any")
	testkit.Check(t, err)
	disk, logged, began := diskUsage(t, c.Members[0].DataDir), len(c.Members[0].Log.String()), time.Now()
	meanwhile := quiet.measure(func() {
		_, err = cl.Compact(t.Context(), now.Header.Revision, clientv3.WithCompactPhysical())
	})
	testkit.Check(t, err)
	record.Target(t, "large-compaction", meanwhile.P99() <= 100*time.Millisecond && meanwhile.Slowest() <= 500*time.Millisecond && meanwhile.Failed == 0,
		"Compacting %s revisions took %.0f s. Meanwhile, %s puts took %s (p99; maximum %s).%s",
		fixture.Thousands(versions), time.Since(began).Seconds(), fixture.Thousands(len(meanwhile.Latencies)), fixture.Rounded(meanwhile.P99()), fixture.Rounded(meanwhile.Slowest()), meanwhile.Failures())
	t.Logf("%d versions are compacted in %v; puts meanwhile: %v", versions, time.Since(began).Round(time.Second), meanwhile)
	for line := range strings.Lines(c.Members[0].Log.String()[logged:]) { // stalls, and slow syncs and applies
		t.Log(strings.TrimSpace(line))
	}
	awaitIdle(t, c.Members[0].Process)
	record.Figure(t, "large-compaction", "Disk usage went from %d MiB to %d MiB, and memory peaked at %d MiB.", disk>>20, diskUsage(t, c.Members[0].DataDir)>>20, peakMemory(t, c.Members[0].Process)>>20)
}
