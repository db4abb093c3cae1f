package disks

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// The lines of a member's log at which a repair begins and ends.
const (
	repairBegins = "this member's state is corrupt"
	repairEnds   = "replaced the corrupt state"
)

// TestCorruptionIsRepairedFromPeers flips one random bit in a file of the state of one of three members, which runs or does not, and lets the member help
// itself. One in three is killed at a random moment of the repair and started again. In the end the damaged file is gone, and the member
// serves every acknowledged byte.
func TestCorruptionIsRepairedFromPeers(t *testing.T) {
	t.Parallel()
	flips, rng := sample.Pick(6, 12), fixture.Random(t)
	c := fixture.WithClients(t, clustertest.Start(t, clustertest.Etcd, 3, clustertest.Flags("--seal-scrub-bytes-per-second", "1000000000")))
	want := map[string]string{}
	cl := c.Dial()
	defer cl.Close()
	outcomes := map[string]int{}
	for i := range flips {
		for range 40 {
			k, v := fmt.Sprintf("key-%05d", rng.IntN(400)), strings.Repeat(fmt.Sprintf("%016x", rng.Uint64()), 60)
			ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
			_, err := cl.Put(ctx, k, v)
			cancel()
			testkit.Check(t, err)
			want[k] = v
		}
		outcomes[flipAndRepair(c, i%3, i/3%2 == 0, rng, want)]++
	}
	t.Logf("%d positions: %v", flips, outcomes)
}

// flipAndRepair damages member i and waits until that is over.
func flipAndRepair(c *fixture.TestCluster, i int, running bool, rng *rand.Rand, want map[string]string) string {
	t, p := c.T, c.Members[i]
	t.Helper()
	if !running {
		testkit.Check(t, p.Stop())
	}
	classes := spansByClass(t, c.Members[i].DataDir)
	maps.DeleteFunc(classes, func(class string, _ []flipSpan) bool { return !strings.HasPrefix(class, "state/") })
	names := slices.Sorted(maps.Keys(classes))
	spans := classes[names[rng.IntN(len(names))]]
	span := spans[rng.IntN(len(spans))]
	path, at := filepath.Join(c.Members[i].DataDir, span.file), span.from+rng.Int64N(max(span.used-span.from, 1))
	if err := flipByte(path, at, 1<<rng.IntN(8)); err != nil {
		t.Logf("%s: %v", path, err) // removed meanwhile
		return "nothing to flip"
	}
	if running { // it notices what it reads; for the rest the test does not wait until the next scrub
		wantAll(c, i, want)
		p.Kill()
	}
	out, err := p.Run("debug", "scrub", "--made-by", "etcd", "--data-dir", c.Members[i].DataDir)
	damaged := err != nil && strings.Contains(out, path)
	c.Members[i].Launch()
	what := "repaired"
	if damaged && rng.IntN(3) == 0 && fixture.LogsWithin(c.Members[i].Process, repairBegins, 3*time.Second) {
		<-time.After(time.Duration(rng.IntN(400)) * time.Millisecond)
		c.Members[i].Kill()
		c.Members[i].Launch()
		what = "repaired after a kill"
	}
	c.Members[i].AwaitReady()
	wantAll(c, i, want)
	if !damaged {
		return "harmless, or repaired while it ran"
	}
	testkit.Until(t, fmt.Sprintf("%s, which is corrupt at %d, is removed", path, at), func() bool {
		_, err := os.Stat(path)
		return errors.Is(err, fs.ErrNotExist)
	})
	wantAll(c, i, want)
	if what == "repaired" && !c.Members[i].Log.Contains(repairEnds) {
		return "dropped at start" // the storage engine needs it no more
	}
	return what
}

// flipByte changes a file in place.
func flipByte(path string, at int64, bit byte) error {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	b := make([]byte, 1)
	_, err = f.ReadAt(b, at)
	if err == nil {
		b[0] ^= bit
		_, err = f.WriteAt(b, at)
	}
	return errors.Join(err, f.Close())
}

// wantAll reads every key from member i alone. It may refuse for a while, but what it serves is right.
func wantAll(c *fixture.TestCluster, i int, want map[string]string) {
	c.T.Helper()
	c.RetryRequest(i, "reading all keys", func(ctx context.Context, cl *clientv3.Client) error {
		resp, err := cl.Get(ctx, "", clientv3.WithPrefix())
		if err == nil {
			got := map[string]string{}
			for _, kv := range resp.Kvs {
				got[string(kv.Key)] = string(kv.Value)
			}
			if !maps.Equal(got, want) {
				c.T.Fatalf("member %d serves %d keys, not the %d that were acknowledged", i, len(got), len(want))
			}
		}
		return err
	})
}
