package e2e

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// TestKillsDuringStartupLoseNoWrite kills a member again and again before it is ready, and once it has just begun to serve.
func TestKillsDuringStartupLoseNoWrite(t *testing.T) {
	t.Parallel()
	c := fixture.WithClients(t, clustertest.Start(t, clustertest.Etcd, 1, clustertest.Flags("--snapshot-count", "300", "--snapshot-catchup-entries", "100")))
	rng := fixture.Random(t)
	for range sample.Pick(2, 8) {
		l := fixture.StartLoad(c, fmt.Sprintf("p%d", rng.Uint64()), 4, 300)
		l.More(500)
		l.Cancel()
		l.Done.Wait()
		c.Members[0].Kill()
		for range sample.Pick(10, 30) {
			c.Members[0].Launch()
			fixture.Wait(context.Background(), time.Duration(rng.IntN(120))*time.Millisecond)
			c.Members[0].Kill()
			if log := c.Members[0].Log.String(); strings.Contains(log, `"level":"fatal"`) || strings.Contains(log, "panic") {
				t.Fatalf("a start after a kill failed:\n%s", log)
			}
		}
		c.Members[0].Start()
		l.Verify(0)
	}
}

// TestKillsDuringCompactionLoseNoWrite kills while the history is compacted and the tables are rewritten.
func TestKillsDuringCompactionLoseNoWrite(t *testing.T) {
	t.Parallel()
	c := fixture.WithClients(t, clustertest.Start(t, clustertest.Etcd, 1, clustertest.Flags("--snapshot-count", "300", "--snapshot-catchup-entries", "100")))
	rng := fixture.Random(t)
	l := fixture.StartLoad(c, "load", 4, 2000)
	compactions := 0
	for range sample.Pick(4, 40) {
		l.More(300)
		ctx, cancel := context.WithCancel(context.Background())
		var busy sync.WaitGroup
		cl := c.Dial()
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
		fixture.Wait(ctx, time.Duration(20+rng.IntN(300))*time.Millisecond)
		c.Members[0].Kill()
		cancel()
		busy.Wait()
		c.Members[0].Start()
	}
	l.More(50)
	l.Stop(0)
	t.Logf("%d compactions, %d writes acknowledged", compactions, l.Ledger.Acknowledged())
}
