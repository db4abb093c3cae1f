package e2e

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// rounds is how often a test does its worst: few times in the quick run, often with HOLDFAST_TORTURE.
func rounds(few, often int) int {
	if os.Getenv("HOLDFAST_TORTURE") != "" {
		return often
	}
	return few
}

// load is writers that go on until stopped. Each key is written once, with a value that follows from it.
type load struct {
	c      *testCluster
	prefix string
	size   int
	cancel context.CancelFunc
	done   sync.WaitGroup
	ledger testkit.Ledger
	last   atomic.Pointer[error]
}

func startLoad(c *testCluster, prefix string, writers, size int) *load {
	ctx, cancel := context.WithCancel(context.Background())
	l := &load{c: c, prefix: prefix, size: size, cancel: cancel}
	for w := range writers {
		cl := c.dial()
		l.done.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				key := fmt.Sprintf("%s/%d/%07d", prefix, w, i)
				call, done := context.WithTimeout(ctx, 5*time.Second)
				value := l.value(key)
				acknowledge := l.ledger.Put(key, value)
				_, err := cl.Put(call, key, value)
				done()
				if err != nil {
					l.last.Store(&err)
					wait(ctx, 20*time.Millisecond)
					continue
				}
				acknowledge()
			}
		})
	}
	c.t.Cleanup(cancel)
	return l
}

// value is what key holds: bytes that follow from it and do not compress.
func (l *load) value(key string) string {
	h := fnv.New64a()
	_, _ = h.Write([]byte(key)) // a hash takes everything
	rng := rand.New(rand.NewPCG(h.Sum64(), 1))
	b := make([]byte, l.size)
	for i := range b {
		b[i] = byte(rng.Uint32())
	}
	return string(b)
}

// more waits until n further writes have been acknowledged.
func (l *load) more(n int64) {
	l.c.t.Helper()
	target := l.ledger.Acknowledged() + n
	testkit.Eventually(l.c.t, "more writes are acknowledged", func() error {
		got := l.ledger.Acknowledged()
		if got >= target {
			return nil
		}
		return fmt.Errorf("got %d, want %d; last error: %v", got, target, *cmp.Or(l.last.Load(), new(error)))
	})
}

// stop ends the writers and asks every given member for every acknowledged key.
func (l *load) stop(members ...int) {
	l.c.t.Helper()
	l.cancel()
	l.done.Wait()
	for _, i := range members {
		l.verify(i)
	}
}

func (l *load) verify(member int) {
	l.c.t.Helper()
	checkLedger(l.c.t, fmt.Sprintf("member %d", member), &l.ledger, l.read(member))
}

// read returns the keys of the load that a member has.
func (l *load) read(member int) map[string]string {
	l.c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	cl := l.c.dial(member)
	got := map[string]string{}
	for from := l.prefix + "/"; ; {
		resp, err := cl.Get(ctx, from, clientv3.WithRange(clientv3.GetPrefixRangeEnd(l.prefix+"/")), clientv3.WithLimit(2000))
		check(l.c.t, err)
		for _, kv := range resp.Kvs {
			got[string(kv.Key)] = string(kv.Value)
			from = string(kv.Key) + "\x00"
		}
		if !resp.More {
			return got
		}
	}
}

// checkLedger fails the test unless the writes in the ledger explain have.
func checkLedger(t testing.TB, what string, l *testkit.Ledger, have map[string]string) {
	t.Helper()
	if err := l.Compare(have); err != nil {
		t.Errorf("%s: %v", what, err)
	}
}

// sameHashes wants every member to hold the same.
func (c *testCluster) sameHashes() {
	c.t.Helper()
	hashes := c.hashes()
	for i, h := range hashes {
		if h != hashes[0] {
			c.t.Errorf("member %d has hash %x, member 0 %x", i, h, hashes[0])
		}
	}
}

// TestTortureKillsAroundSnapshotsLoseNoWrite kills receiver or sender while a snapshot is on its way or being installed.
func TestTortureKillsAroundSnapshotsLoseNoWrite(t *testing.T) {
	if testing.Short() {
		t.Skip("takes a minute; `make test-torture` runs it")
	}
	c := withClients(t, clustertest.Start(t, clustertest.Etcd, 3, clustertest.Flags("--snapshot-count", "200", "--snapshot-catchup-entries", "50")))
	fill := startLoad(c, "fill", 8, 20<<10)
	fill.more(1500) // about 30 MB: a snapshot takes a while
	fill.stop()
	l := startLoad(c, "load", 4, 100)
	rng := rand.New(rand.NewPCG(uint64(time.Now().UnixNano()), 3))
	killed := map[string]int{}
	installed := 0
	for range rounds(6, 40) {
		v := rng.IntN(3)
		c.Members[v].Kill()
		l.more(1500)
		c.Members[v].Launch()
		stage := []string{"receiving a snapshot", "sending a snapshot", "installed a snapshot"}[rng.IntN(3)]
		victim := v
		found := false
		deadline := time.Now().Add(20 * time.Second)
		// The kill must follow the log line closely, so the interval is fixed and short.
		for !found && time.Now().Before(deadline) {
			if stage == "sending a snapshot" {
				for i := range c.Members {
					if i != v && c.Members[i].Log.Contains(stage) {
						victim, found = i, true
					}
				}
			} else {
				found = c.Members[v].Log.Contains(stage)
			}
			wait(context.Background(), time.Millisecond)
		}
		if !found {
			t.Errorf("no %q within 20s:\n%s", stage, c.Members[v].Log.Tail())
			break
		}
		wait(context.Background(), time.Duration(rng.IntN(150))*time.Millisecond)
		killed[fmt.Sprintf("%s, the receiver: %v", stage, victim == v)]++
		c.Members[victim].Kill()
		installed += strings.Count(c.Members[victim].Log.String(), "installed a snapshot")
		c.Members[victim].Start()
		c.Members[v].AwaitReady()
	}
	l.more(100)
	l.stop(0, 1, 2)
	for i, m := range c.Members {
		fill.verify(i)
		installed += strings.Count(m.Log.String(), "installed a snapshot")
	}
	c.sameHashes()
	t.Logf("killed: %v; %d snapshots installed, %d writes acknowledged", killed, installed, l.ledger.Acknowledged())
}

// TestTortureKillsDuringStartupLoseNoWrite kills a member again and again before it is ready, and once it has just begun to serve.
func TestTortureKillsDuringStartupLoseNoWrite(t *testing.T) {
	t.Parallel()
	c := withClients(t, clustertest.Start(t, clustertest.Etcd, 1, clustertest.Flags("--snapshot-count", "300", "--snapshot-catchup-entries", "100")))
	rng := rand.New(rand.NewPCG(uint64(time.Now().UnixNano()), 4))
	for range rounds(2, 8) {
		l := startLoad(c, fmt.Sprintf("p%d", rng.Uint64()), 4, 300)
		l.more(500)
		l.cancel()
		l.done.Wait()
		c.Members[0].Kill()
		for range rounds(10, 30) {
			c.Members[0].Launch()
			wait(context.Background(), time.Duration(rng.IntN(120))*time.Millisecond)
			c.Members[0].Kill()
			if log := c.Members[0].Log.String(); strings.Contains(log, `"level":"fatal"`) || strings.Contains(log, "panic") {
				t.Fatalf("a start after a kill failed:\n%s", log)
			}
		}
		c.Members[0].Start()
		l.verify(0)
	}
}

// TestTortureKillsDuringCompactionLoseNoWrite kills while the history is compacted and the tables are rewritten.
func TestTortureKillsDuringCompactionLoseNoWrite(t *testing.T) {
	t.Parallel()
	c := withClients(t, clustertest.Start(t, clustertest.Etcd, 1, clustertest.Flags("--snapshot-count", "300", "--snapshot-catchup-entries", "100")))
	rng := rand.New(rand.NewPCG(uint64(time.Now().UnixNano()), 5))
	l := startLoad(c, "load", 4, 2000)
	compactions := 0
	for range rounds(4, 40) {
		l.more(300)
		ctx, cancel := context.WithCancel(context.Background())
		var busy sync.WaitGroup
		cl := c.dial()
		busy.Go(func() {
			for ctx.Err() == nil {
				resp, err := cl.Get(ctx, "x")
				if err != nil {
					continue
				}
				if _, err := cl.Compact(ctx, resp.Header.Revision-10); err == nil {
					compactions++
				}
				_, _ = cl.Defragment(ctx, c.Members[0].URL(clustertest.Client)) // the kill comes while it runs
			}
		})
		wait(ctx, time.Duration(20+rng.IntN(300))*time.Millisecond)
		c.Members[0].Kill()
		cancel()
		busy.Wait()
		c.Members[0].Start()
	}
	l.more(50)
	l.stop(0)
	t.Logf("%d compactions, %d writes acknowledged", compactions, l.ledger.Acknowledged())
}

// wait paces a load or times a fault. It returns false if ctx ends before d has passed.
func wait(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// requireWithin is for a limit that is an assertion about the product, unlike testkit.Patience.
func requireWithin(t *testing.T, limit time.Duration, since time.Time, what string) {
	t.Helper()
	if took := time.Since(since); took > limit {
		t.Errorf("%s took %s, want at most %s", what, took.Round(time.Millisecond), limit)
	}
}

// logsWithin reports whether p prints text before it exits and before limit has passed. Unlike
// Process.AwaitLog, it leaves the verdict to a test in which a start may be refused.
func logsWithin(p *testkit.Process, text string, limit time.Duration) bool {
	return testkit.Poll(context.Background(), limit, func() error {
		if p.Running() && !p.Log.Contains(text) {
			return errors.New("not printed")
		}
		return nil
	}) == nil && p.Log.Contains(text)
}
