package load

import (
	"context"
	"fmt"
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

// TestLeaseExpiryIsFastButNeverEarly lets many leases with one key each expire in the same second. It
// kills the leader only when half of them are gone, because a new leader restarts their different
// TTLs, which spreads the remaining expiries.
func TestLeaseExpiryIsFastButNeverEarly(t *testing.T) {
	const grantRate, expiryRate = 2000, 5000 // leases per second on two slow cores
	const quiet = 5 * time.Second
	leases := sample.Pick(2000, 1_000_000)
	c := fixture.WithClients(t, clustertest.Start(t, clustertest.Etcd, 3, clustertest.Flags("--quota-backend-bytes", "8589934592")))
	ctx, cancel := context.WithTimeout(context.Background(), time.Hour)
	defer cancel()
	clients := make([]*clientv3.Client, 8)
	for i := range clients {
		clients[i] = c.Dial()
	}
	const lasting = 100 // leases that must survive both the expiry and the leader
	for i := range lasting {
		l, err := clients[0].Grant(ctx, 3600)
		testkit.Check(t, err)
		_, err = clients[0].Put(ctx, fmt.Sprint("lasting/", i), "x", clientv3.WithLease(l.ID))
		testkit.Check(t, err)
	}
	longestTTL := 2*quiet + time.Duration(leases/grantRate)*time.Second
	end := time.Now().Add(longestTTL)
	var granted atomic.Int64
	fixture.InParallel(t, 512, leases, func(i int) error {
		cl, left := clients[i%len(clients)], time.Until(end)
		if left < quiet {
			return nil
		}
		l, err := cl.Grant(ctx, int64(left.Seconds())+1)
		if err != nil {
			return err
		}
		granted.Add(1)
		_, err = cl.Put(ctx, fmt.Sprintf("leased/%07d", i), "x", clientv3.WithLease(l.ID))
		return err
	})
	t.Logf("granted %d leases, with %v to spare", granted.Load(), time.Until(end))

	awaitKeys := func(done func(keys int64) bool) time.Time {
		for fixture.Wait(ctx, 250*time.Millisecond) {
			r, err := clients[1].Get(ctx, "leased/", clientv3.WithPrefix(), clientv3.WithCountOnly())
			switch now := time.Now(); {
			case err != nil: // the leader was killed
			case r.Count < granted.Load() && now.Before(end):
				t.Fatalf("%d leases expired early", granted.Load()-r.Count)
			case done(r.Count):
				return now
			}
		}
		t.Fatal("the leases did not expire")
		return time.Time{}
	}
	puts, leader := startQuietClient(c, quietOptions{}), c.Leader()
	awaitKeys(func(int64) bool { return time.Until(end) < quiet }) // the grants have left compactions
	before := puts.measure(func() { awaitKeys(func(int64) bool { return time.Now().After(end) }) })
	var half time.Time
	during := puts.measure(func() { half = awaitKeys(func(keys int64) bool { return keys <= granted.Load()/2 }) })
	leader.Kill()
	restarted := time.Now()
	leader.Launch()
	rest := awaitKeys(func(keys int64) bool { return keys == 0 }).Sub(restarted)
	r, err := clients[1].Get(ctx, "lasting/", clientv3.WithPrefix(), clientv3.WithCountOnly())
	testkit.Check(t, err)
	if r.Count != lasting {
		t.Fatalf("%d leases of an hour expired early", lasting-r.Count)
	}

	count := fixture.Thousands(int(granted.Load()))
	if int(granted.Load()) < leases { // the run can still miss the guarantees, but must not meet them
		t.Errorf("only %s of %s leases were granted in time", count, fixture.Thousands(leases))
	}
	expiry := max(half.Sub(end), rest-longestTTL)
	if sample.Full() {
		record.Target(t, "lease-expiry", expiry <= time.Duration(granted.Load()/2)*time.Second/expiryRate,
			"None of %s leases expired early. Half were removed within %s, which is %s per second. The leader was then killed, which restarts TTLs of up to %s, as in etcd. The rest took %s.",
			count, fixture.Rounded(half.Sub(end)), fixture.Thousands(int(float64(granted.Load()/2)/half.Sub(end).Seconds())), fixture.Rounded(longestTTL), fixture.Rounded(rest))
	} else {
		// With few leases, the rounding of TTLs and the election take longer than the removals.
		record.Target(t, "lease-expiry", expiry <= 5*time.Second,
			"None of %s leases expired early, and each half was removed within %s. This sample is too small to measure the rate.", count, fixture.Rounded(expiry))
	}
	record.Target(t, "lease-expiry-latency", during.P99() <= 250*time.Millisecond && during.Failed == 0,
		"With %s leases, the p99 latency went from %s to %s.%s", count, fixture.Rounded(before.P99()), fixture.Rounded(during.P99()), during.Failures())
}
