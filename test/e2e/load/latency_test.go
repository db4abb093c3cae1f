package load

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/record"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// steadily makes one request after the other, each due a period after the one before, until during returns. A latency counts from when the
// request was due if the one before held it up, so a stall is in all requests of its time.
func steadily(t *testing.T, period time.Duration, request func(context.Context) error, during func()) (all fixture.Latencies) {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	var failed error
	var asking sync.WaitGroup
	asking.Go(func() {
		for due := time.Now(); failed == nil && ctx.Err() == nil; due = due.Add(period) {
			from := due
			if early := time.Until(due); early > 0 {
				fixture.Wait(ctx, early)
				from = time.Now() // timers are late by themselves
			}
			failed = request(t.Context())
			all = append(all, time.Since(from))
		}
	})
	during()
	stop()
	asking.Wait()
	testkit.Check(t, failed)
	slices.Sort(all)
	return all
}

// TestLatencyUnderLoadIsReported measures how long a quiet client waits beside one that takes all it can get: for a put and its event beside large lists,
// and for the progress of a watch beside writes, which kube-apiserver asks for before it answers a consistent list from its cache.
func TestLatencyUnderLoadIsReported(t *testing.T) {
	length := sample.Pick(3*time.Second, 15*time.Second)
	c := fixture.WithClients(t, clustertest.Start(t, clustertest.Etcd, 1))
	fillLists(t.Context(), c, 100<<20)
	awaitIdle(t, c.Members[0].Process)
	cl := c.Dial()
	watch := cl.Watch(t.Context(), "quiet", clientv3.WithCreatedNotify())
	<-watch
	next := func(is func(clientv3.WatchResponse) bool) error {
		if r := <-watch; !is(r) {
			return errors.Join(fmt.Errorf("the watch has %+v", r), r.Err())
		}
		return nil
	}
	event := func(ctx context.Context) error {
		if _, err := cl.Put(ctx, "quiet", randomValue()); err != nil {
			return err
		}
		return next(func(r clientv3.WatchResponse) bool { return len(r.Events) == 1 })
	}
	progress := func(ctx context.Context) error {
		if err := cl.RequestProgress(ctx); err != nil {
			return err
		}
		return next(func(r clientv3.WatchResponse) bool { return r.IsProgressNotify() })
	}
	idle := func() { fixture.Wait(t.Context(), length/3) }
	report := func(operation, load string, l fixture.Latencies) {
		record.Row(t, "latency", "%s | %s | %.1f | %.1f", operation, load, l[len(l)/2].Seconds()*1e3, l[len(l)*99/100].Seconds()*1e3)
	}
	report("put and its watch event", "none", steadily(t, 10*time.Millisecond, event, idle))
	report("watch progress request", "none", steadily(t, 10*time.Millisecond, progress, idle))

	lists, conn := 0, rawConn(c, 0, func(c net.Conn) net.Conn { return c })
	took := steadily(t, 10*time.Millisecond, event, func() {
		for end := time.Now().Add(length); time.Now().Before(end); lists++ {
			var size int
			testkit.Check(t, conn.Invoke(t.Context(), pb.KV_Range_FullMethodName, &pb.RangeRequest{Key: []byte("list/"), RangeEnd: []byte("list0")}, &size))
		}
	})
	report("put and its watch event", fmt.Sprintf("%d lists of 100 MiB in %v", lists, length), took)

	took = steadily(t, 10*time.Millisecond, progress, func() {
		t.Log(c.Must("bench", "put", "--endpoints", c.Members[0].URL(clustertest.Client), "--cacert", c.CA.CertFile(), "--cert", c.ClientCert.CertFile(), "--key", c.ClientCert.KeyFile(),
			"--duration", length.String(), "--warmup", "0s", "--keep"))
	})
	report("watch progress request", "puts from 64 clients", took)
}
