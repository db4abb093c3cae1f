package e2e

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/test/scorecard/record"
)

// TestScorecardLeasesNeverExpireEarly lets many leases with one key each expire in the same second. It
// kills the leader only when half of them are gone, because a new leader restarts their different
// TTLs, which spreads the remaining expiries.
func TestScorecardLeasesNeverExpireEarly(t *testing.T) {
	if testing.Short() && !record.Full() {
		t.Skip("`make test-scorecard-load` runs it")
	}
	const grantRate, expiryRate = 2000, 2500 // leases per second on two slow cores
	const quiet = 5 * time.Second
	leases := record.Pick(2000, 1_000_000)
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
	const lasting = 100 // leases that must survive both the expiry and the leader
	for i := range lasting {
		l, err := clients[0].Grant(ctx, 3600)
		check(t, err)
		_, err = clients[0].Put(ctx, fmt.Sprint("lasting/", i), "x", clientv3.WithLease(l.ID))
		check(t, err)
	}
	longestTTL := 2*quiet + time.Duration(leases/grantRate)*time.Second
	end := time.Now().Add(longestTTL)
	var granted atomic.Int64
	inParallel(t, 512, leases, func(i int) error {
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
		for wait(ctx, 250*time.Millisecond) {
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
	putsUntil := func(done func(keys int64) bool) (p99 time.Duration, at time.Time) {
		var all []time.Duration // of single puts, without the time that they waited for their turn
		steadily(t, 5*time.Millisecond, func(ctx context.Context) error {
			began := time.Now()
			_, err := clients[0].Put(ctx, "foreground", "x")
			all = append(all, time.Since(began))
			return err
		}, func() { at = awaitKeys(done) })
		slices.Sort(all)
		return all[len(all)*99/100], at
	}
	leader := c.Leader()
	before, _ := putsUntil(func(int64) bool { return time.Now().After(end) })
	during, half := putsUntil(func(keys int64) bool { return keys <= granted.Load()/2 })
	leader.Kill()
	restarted := time.Now()
	leader.Launch()
	rest := awaitKeys(func(keys int64) bool { return keys == 0 }).Sub(restarted)
	r, err := clients[1].Get(ctx, "lasting/", clientv3.WithPrefix(), clientv3.WithCountOnly())
	check(t, err)
	if r.Count != lasting {
		t.Fatalf("%d leases of an hour expired early", lasting-r.Count)
	}

	count := thousands(int(granted.Load()))
	if int(granted.Load()) < leases {
		count += " (the stated size is untested)"
	}
	limit := time.Duration(30+granted.Load()/2/expiryRate) * time.Second
	record.Target(t, "lease-expiry", max(half.Sub(end), rest-longestTTL) <= limit,
		"None of %s leases expired early. Half were removed within %s. The leader was then killed, which restarts TTLs of up to %s, as in etcd. The rest took %s.",
		count, rounded(half.Sub(end)), rounded(longestTTL), rounded(rest))
	record.Target(t, "lease-expiry-latency", during <= 1500*time.Millisecond, "With %s leases, the p99 latency went from %s to %s.", count, rounded(before), rounded(during))
}
