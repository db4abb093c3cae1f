package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/record"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// TestTortureRandomKillsLoseNoWrite kills members with SIGKILL at random under load and then checks every acknowledged write. Each writer has its own keys and writes each
// once, in a transaction that also increments a counter, so that both lost and doubled writes are found. With HOLDFAST_TORTURE=1 it does that 100
// times on one member and on three, otherwise a few times.
func TestTortureRandomKillsLoseNoWrite(t *testing.T) {
	kills := 5
	if os.Getenv("HOLDFAST_TORTURE") != "" {
		kills = 100
	} else if testing.Short() {
		t.Skip("takes a minute; `make test-torture` runs it in full")
	}
	for _, n := range []int{1, 3} {
		t.Run(fmt.Sprintf("%dmembers", n), func(t *testing.T) { torture(t, n, kills) })
	}
}

// numberedValue returns the value of a writer's nth write. Every eighth value is large enough for a
// blob file.
func numberedValue(n int) string {
	if n%8 != 0 {
		return strconv.Itoa(n)
	}
	return strings.Repeat(strconv.Itoa(n)+" ", 1100)
}

func torture(t *testing.T, n, kills int) {
	c := fixture.WithClients(t, clustertest.Start(t, clustertest.Etcd, n, clustertest.Flags("--snapshot-count", "1000", "--snapshot-catchup-entries", "200")))
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	var acknowledged, unknown atomic.Int64
	var writers sync.WaitGroup
	const workers = 8
	logs := make([][]int, workers) // per writer: the numbers whose write was acknowledged
	maybe := make([]map[int]bool, workers)
	for w := range workers {
		maybe[w] = map[int]bool{}
		cl := c.Dial()
		writers.Add(1)
		go func() {
			defer writers.Done()
			for i := 0; ctx.Err() == nil; i++ {
				// One transaction: the key must not exist yet, and a counter key is overwritten with the number.
				key := fmt.Sprintf("w%d/%08d", w, i)
				call, done := context.WithTimeout(ctx, 10*time.Second)
				resp, err := cl.Txn(call).If(clientv3.Compare(clientv3.CreateRevision(key), "=", 0)).
					Then(clientv3.OpPut(key, numberedValue(i)), clientv3.OpPut(fmt.Sprintf("last/%d", w), numberedValue(i))).Commit()
				done()
				switch {
				case err == nil && resp.Succeeded:
					logs[w] = append(logs[w], i)
					acknowledged.Add(1)
				case err == nil:
					t.Errorf("writer %d: key %s exists before its only write: a write was applied twice or never asked for", w, key)
					return
				default:
					maybe[w][i] = true
					unknown.Add(1)
				}
			}
		}()
	}
	rng := rand.New(rand.NewPCG(uint64(time.Now().UnixNano()), 7))
	for k := range kills {
		before := acknowledged.Load()
		target := before + 50 + rng.Int64N(400)
		testkit.Until(t, fmt.Sprint("writes make progress before kill ", k), func() bool { return acknowledged.Load() >= target })
		victim := rng.IntN(n)
		c.Members[victim].Kill()
		c.Members[victim].Start()
	}
	cancel()
	writers.Wait()

	testkit.Check(t, verifyWrites(t, c, logs, maybe))
	c.SameHashes()
	t.Logf("%d writes have an unknown outcome", unknown.Load())
	record.Figure(t, "crash", "A %d-member cluster kept all %s acknowledged writes through %d kills.", n, fixture.Thousands(int(acknowledged.Load())), kills)
}

// verifyWrites reads everything back: each acknowledged key exists with version 1 and its value; nothing exists that was
// never sent; the order of the revisions of a writer's acknowledged writes is the order in which it wrote.
func verifyWrites(t *testing.T, c *fixture.TestCluster, logs [][]int, maybe []map[int]bool) error {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	for i := range c.Members {
		cl := c.Dial(i)
		for w := range logs {
			resp, err := cl.Get(ctx, fmt.Sprintf("w%d/", w), clientv3.WithPrefix())
			if err != nil {
				return fmt.Errorf("reading from member %d: %w", i, err)
			}
			acked := map[string]bool{}
			for _, n := range logs[w] {
				acked[strconv.Itoa(n)] = true
			}
			have := map[string]bool{}
			var lastRev int64
			for _, kv := range resp.Kvs {
				number, _, _ := strings.Cut(string(kv.Value), " ")
				if n, err := strconv.Atoi(number); err != nil || string(kv.Value) != numberedValue(n) {
					return fmt.Errorf("member %d: %s has the corrupt value %.40q (%d bytes)", i, kv.Key, kv.Value, len(kv.Value))
				}
				have[number] = true
				if kv.Version != 1 {
					return fmt.Errorf("%s has version %d: written more than once", kv.Key, kv.Version)
				}
				if !acked[number] {
					continue // one whose answer was lost may have landed late
				}
				if kv.ModRevision <= lastRev {
					return fmt.Errorf("%s has revision %d, not above its predecessor's %d", kv.Key, kv.ModRevision, lastRev)
				}
				lastRev = kv.ModRevision
			}
			for _, n := range logs[w] {
				if !have[strconv.Itoa(n)] {
					return fmt.Errorf("member %d: acknowledged write w%d/%08d is lost", i, w, n)
				}
				delete(have, strconv.Itoa(n))
			}
			for v := range have {
				n, err := strconv.Atoi(v)
				if err != nil || !maybe[w][n] {
					return errors.New("a key exists that was never written: " + v)
				}
			}
		}
	}
	return nil
}
