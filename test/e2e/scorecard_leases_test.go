package e2e

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/test/scorecard/record"
)

// TestScorecardLeasesNeverExpireEarly covers scenario 18 of the scorecard: many leases with one key each expire in the same second in which the leader is killed.
func TestScorecardLeasesNeverExpireEarly(t *testing.T) {
	if testing.Short() && !record.Full() {
		t.Skip("`make test-scorecard-load` runs it")
	}
	leases, grantRate := record.Pick(2000, 1_000_000), record.Pick(2000, 5000) // expected at least, a second
	if n, err := strconv.Atoi(os.Getenv("HOLDFAST_LEASES")); err == nil {
		leases = n
	}
	c := withClients(t, clustertest.Start(t, clustertest.Etcd, 3, clustertest.Flags("--quota-backend-bytes", "8589934592")))
	ctx, cancel := context.WithTimeout(context.Background(), time.Hour)
	defer cancel()
	clients := make([]*clientv3.Client, 8)
	for i := range clients {
		clients[i] = c.dial()
	}
	end := time.Now().Add(5*time.Second + time.Duration(leases/grantRate)*time.Second).Truncate(time.Second)
	var early, granted atomic.Int64
	var most atomic.Int64 // longest TTL
	inParallel(t, 256, leases, func(i int) error {
		ttl := max(int64(time.Until(end).Seconds()), 2)
		cl := clients[i%len(clients)]
		l, err := cl.Grant(ctx, ttl)
		if err != nil {
			return err
		}
		for seen := most.Load(); ttl > seen && !most.CompareAndSwap(seen, ttl); seen = most.Load() {
			continue
		}
		granted.Add(1)
		_, err = cl.Put(ctx, fmt.Sprintf("leased/%07d", i), "x", clientv3.WithLease(l.ID))
		return err
	})
	if late := time.Since(end); late > -2*time.Second {
		t.Fatalf("granting took too long for all leases to end together: %v", late)
	}

	var foreground struct {
		sync.Mutex
		before, during []time.Duration
	}
	watching, stop := context.WithCancel(ctx)
	var work sync.WaitGroup
	defer work.Wait()
	defer stop()
	work.Go(func() {
		tick := time.NewTicker(5 * time.Millisecond)
		defer tick.Stop()
		for watching.Err() == nil {
			<-tick.C
			begin := time.Now()
			asked, done := context.WithTimeout(watching, 10*time.Second)
			_, err := clients[0].Put(asked, "foreground", "x")
			done()
			if err != nil {
				continue // the leader is dying; what counts is how long the others wait
			}
			foreground.Lock()
			if begin.Before(end.Add(-time.Second)) {
				foreground.before = append(foreground.before, time.Since(begin))
			} else {
				foreground.during = append(foreground.during, time.Since(begin))
			}
			foreground.Unlock()
		}
	})
	left := func() int64 {
		r, err := clients[1].Get(ctx, "leased/", clientv3.WithPrefix(), clientv3.WithCountOnly())
		if err != nil {
			return -1
		}
		return r.Count
	}
	killed := false
	var gone time.Time
	for deadline := end.Add(10*time.Minute + time.Duration(most.Load())*time.Second); time.Now().Before(deadline); {
		<-time.After(50 * time.Millisecond)
		begin := time.Now()
		n := left()
		if n >= 0 && n < granted.Load() && time.Now().Before(end.Add(-time.Second)) {
			early.Store(granted.Load() - n)
		}
		if !killed && time.Now().After(end.Add(-500*time.Millisecond)) {
			killed = true
			for i, m := range c.Members {
				if r, err := c.dial(i).Status(ctx, c.Members[i].URL(clustertest.Client)); err == nil && r.Leader == r.Header.MemberId {
					m.Kill()
					c.Members[i].Launch()
					break
				}
			}
		}
		if n == 0 {
			gone = begin
			break
		}
	}
	stop()
	if early.Load() > 0 {
		t.Errorf("%d keys vanished early", early.Load())
	}
	if gone.IsZero() {
		t.Fatalf("%d keys are still there", left())
	}
	p99 := func(d []time.Duration) time.Duration {
		slices.Sort(d)
		return d[len(d)*99/100].Round(100 * time.Microsecond)
	}
	foreground.Lock()
	defer foreground.Unlock()
	before, during := p99(foreground.before), p99(foreground.during)
	t.Logf("%d leases of up to %d s end in one second while the leader is killed: none early, the last key gone %.1f s after the end, puts of others p99 %v (before: %v)",
		leases, most.Load(), gone.Sub(end).Seconds(), during, before)
	late := max(0, gone.Sub(end)-time.Duration(most.Load())*time.Second)
	record.Target(t, "lease-expiry", late <= 30*time.Second, "Of %s leases, %d expired early. The new leader restarts each TTL, as in etcd; all leases were removed within %s after that TTL.", thousands(leases), early.Load(), rounded(late))
	record.Target(t, "lease-expiry-latency", during <= longestStall, "With %s leases, the p99 latency went from %s to %s.", thousands(leases), rounded(before), rounded(during))
}
