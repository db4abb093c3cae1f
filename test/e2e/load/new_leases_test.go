package load

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/record"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// TestNewLeasesCanBeRenewedAtOnce: leases are granted through a follower, which applies each before the leader does: that one has
// watchers to tell and writes to take. They are renewed and looked at in the same moment.
func TestNewLeasesCanBeRenewedAtOnce(t *testing.T) {
	leases, watchers, writers := sample.Pick(200, 2000), sample.Pick(1000, 20_000), 32
	c := fixture.WithClients(t, clustertest.Start(t, clustertest.Etcd, 3))
	ctx, cancel := context.WithTimeout(context.Background(), 15*time.Minute)
	defer cancel()
	leader := slices.Index(c.Members, c.Leader())
	follower := (leader + 1) % 3

	watching := c.Dial(leader)
	var told, written atomic.Int64
	var work sync.WaitGroup
	load, stop := context.WithCancel(ctx)
	defer work.Wait()
	defer watching.Close() // ends the watches together: the client cancels them one by one, which takes minutes
	defer stop()
	for i := range watchers {
		w := watching.Watch(ctx, fmt.Sprintf("load/%05d", i), clientv3.WithCreatedNotify())
		if r, ok := <-w; !ok || r.Err() != nil {
			t.Fatalf("watch %d: %v", i, r.Err())
		}
		work.Go(func() {
			for r := range w {
				told.Add(int64(len(r.Events)))
			}
		})
	}
	for i := range writers {
		cl := c.Dial(i % len(c.Members))
		work.Go(func() {
			for n := i; load.Err() == nil; n += writers {
				if _, err := cl.Put(load, fmt.Sprintf("load/%05d", n%watchers), fmt.Sprintf("%0256d", n)); err == nil {
					written.Add(1)
				}
			}
		})
	}

	cl, begin := c.Dial(follower), time.Now()
	var ended, unknown atomic.Int64
	fixture.InParallel(t, 8, leases, func(int) error {
		l, err := cl.Grant(ctx, 60)
		if err != nil {
			return err
		}
		if _, err := cl.KeepAliveOnce(ctx, l.ID); errors.Is(err, rpctypes.ErrLeaseNotFound) {
			ended.Add(1)
		} else if err != nil {
			return err
		}
		left, err := cl.TimeToLive(ctx, l.ID)
		if err == nil && left.TTL <= 0 {
			unknown.Add(1)
		}
		return err
	})
	took := time.Since(begin).Seconds()
	stop()
	if ended.Load() > 0 || unknown.Load() > 0 {
		t.Errorf("of %d leases of a minute %d were reported as ended when they were renewed at once, %d when they were looked at", leases, ended.Load(), unknown.Load())
	}
	if written.Load() == 0 || told.Load() == 0 {
		t.Error("got no writes or no events, want load during the test")
	}
	t.Logf("%d leases granted through a follower and renewed at once, beside %d watchers on the leader and %.0f writes a second: %d reported as ended",
		leases, watchers, float64(written.Load())/took, ended.Load()+unknown.Load())
	record.Figure(t, "new-leases", "Of %s leases, %d were reported as expired.", fixture.Thousands(leases), ended.Load()+unknown.Load())
}
