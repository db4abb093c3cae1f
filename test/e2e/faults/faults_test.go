package faults

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// TestTortureKillsAroundSnapshotsLoseNoWrite kills receiver or sender while a snapshot is on its way or being installed.
func TestTortureKillsAroundSnapshotsLoseNoWrite(t *testing.T) {
	if testing.Short() {
		t.Skip("takes a minute; `make test-torture` runs it")
	}
	c := fixture.WithClients(t, clustertest.Start(t, clustertest.Etcd, 3, clustertest.Flags("--snapshot-count", "200", "--snapshot-catchup-entries", "50")))
	fill := fixture.StartLoad(c, "fill", 8, 20<<10)
	fill.More(1500) // about 30 MB: a snapshot takes a while
	fill.Stop()
	l := fixture.StartLoad(c, "load", 4, 100)
	rng := rand.New(rand.NewPCG(uint64(time.Now().UnixNano()), 3))
	killed := map[string]int{}
	installed := 0
	for range fixture.Rounds(6, 40) {
		v := rng.IntN(3)
		c.Members[v].Kill()
		l.More(1500)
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
			fixture.Wait(context.Background(), time.Millisecond)
		}
		if !found {
			t.Errorf("no %q within 20s:\n%s", stage, c.Members[v].Log.Tail())
			break
		}
		fixture.Wait(context.Background(), time.Duration(rng.IntN(150))*time.Millisecond)
		killed[fmt.Sprintf("%s, the receiver: %v", stage, victim == v)]++
		c.Members[victim].Kill()
		installed += strings.Count(c.Members[victim].Log.String(), "installed a snapshot")
		c.Members[victim].Start()
		c.Members[v].AwaitReady()
	}
	l.More(100)
	l.Stop(0, 1, 2)
	for i, m := range c.Members {
		fill.Verify(i)
		installed += strings.Count(m.Log.String(), "installed a snapshot")
	}
	c.SameHashes()
	t.Logf("killed: %v; %d snapshots installed, %d writes acknowledged", killed, installed, l.Ledger.Acknowledged())
}
