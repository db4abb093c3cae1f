package faults

import (
	"context"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/record"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// TestTorturePausedLeaderServesNoStaleRead pauses the leader while a client writes a key and others
// read it from all members. A read must reflect every write that was acknowledged before it began.
// That includes reads that the leader receives before it knows that it no longer leads.
//
// The test compares revisions, because a put that has timed out can be applied after the next put.
func TestTorturePausedLeaderServesNoStaleRead(t *testing.T) {
	if testing.Short() {
		t.Skip("takes minutes on a busy machine; `make test-torture` runs it")
	}
	c := fixture.WithClients(t, clustertest.Start(t, clustertest.Etcd, 3))
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	var revision, acked, reads, answered, stale atomic.Int64
	var work sync.WaitGroup
	writer := c.Dial()
	work.Go(func() {
		for n := int64(1); ctx.Err() == nil; n++ {
			call, done := context.WithTimeout(ctx, time.Second)
			resp, err := writer.Put(call, "counter", strconv.FormatInt(n, 10))
			done()
			if err == nil {
				revision.Store(resp.Header.Revision)
				acked.Add(1)
			}
		}
	})
	for i := range c.Members {
		for range 8 {
			cl := c.Dial(i)
			work.Go(func() {
				for ctx.Err() == nil {
					want := revision.Load()
					call, done := context.WithTimeout(ctx, time.Minute)
					resp, err := cl.Get(call, "counter")
					done()
					reads.Add(1)
					if err != nil {
						continue
					}
					answered.Add(1)
					if want > 0 && (len(resp.Kvs) != 1 || resp.Kvs[0].ModRevision < want) {
						stale.Add(1)
						t.Errorf("a read of member %d returned %v; revision %d had been acknowledged before it began", i, resp.Kvs, want)
						return
					}
				}
			})
		}
	}
	rng := rand.New(rand.NewPCG(uint64(time.Now().UnixNano()), 9))
	shortest, longest := 100*time.Millisecond, time.Duration(fixture.Rounds(5, 30))*time.Second
	pauses := []time.Duration{shortest, longest}
	for len(pauses) < fixture.Rounds(4, 30) {
		pauses = append(pauses, time.Duration(300+rng.IntN(4000))*time.Millisecond) // around an election
	}
	for _, pause := range pauses {
		lead := c.Leader()
		before := acked.Load()
		lead.Signal(syscall.SIGSTOP)
		fixture.Wait(ctx, pause)
		lead.Signal(syscall.SIGCONT)
		resumed := time.Now()
		testkit.Until(t, "writes continue after the pause", func() bool { return acked.Load() >= before+50 })
		fixture.RequireWithin(t, 20*time.Second, resumed, "resuming writes")
	}
	cancel()
	work.Wait()
	for i, m := range c.Members {
		select {
		case <-m.Done():
			t.Errorf("member %d ended: %v\n%s", i, m.Wait(), m.Log.Tail())
		default:
		}
	}
	record.Target(t, "pause", stale.Load() == 0, "%d of %s reads were stale in %d pauses of the leader, from %s to %s.", stale.Load(), fixture.Thousands(int(answered.Load())), len(pauses), fixture.Rounded(shortest), fixture.Rounded(longest))
	t.Logf("%d writes acknowledged, %d of %d reads answered", acked.Load(), answered.Load(), reads.Load())
}
