package etcdapi

import (
	"errors"
	"io"
	"slices"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

func TestSlowRenewalDoesNotDelayOtherLeasesOfItsStream(t *testing.T) {
	t.Parallel()
	m := startMember(t, memberOptions{})
	leases := pb.NewLeaseClient(m.client().ActiveConnection())
	_, err := leases.LeaseGrant(t.Context(), &pb.LeaseGrantRequest{ID: 1, TTL: 60})
	must(t, err)
	applied := make(chan struct{})
	apply, wait := sync.OnceFunc(func() { close(applied) }), func() { <-applied }
	defer apply()
	m.log.behind.Store(&wait) // the renewal of the unknown lease 2 waits for the applier
	stream, err := leases.LeaseKeepAlive(t.Context())
	must(t, err)
	// etcd's client repeats the requests that are not answered.
	const repeats = 2 * maxLeasesAside
	for _, id := range slices.Concat([]int64{2, 1}, slices.Repeat([]int64{2}, repeats), []int64{1}) {
		must(t, stream.Send(&pb.LeaseKeepAliveRequest{ID: id}))
	}
	must(t, stream.CloseSend())
	for i, want := range append([][2]int64{{1, 60}, {1, 60}}, slices.Repeat([][2]int64{{2, 0}}, 1+repeats)...) {
		if i == 2 {
			apply()
		}
		if r, err := stream.Recv(); err != nil || [2]int64{r.ID, r.TTL} != want {
			t.Fatalf("response %d is %v, %v; want the lease and TTL %v", i+1, r, err, want)
		}
	}
	if _, err := stream.Recv(); !errors.Is(err, io.EOF) {
		t.Errorf("the stream ended with %v, want EOF", err)
	}
}
