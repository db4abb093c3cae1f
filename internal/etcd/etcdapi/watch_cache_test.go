package etcdapi

import (
	"fmt"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// commitTogether applies n puts below "pods/" as one entry.
func commitTogether(t *testing.T, m *member, n int) {
	client := m.client()
	var puts sync.WaitGroup
	defer puts.Wait()
	m.log.mu.Lock()
	defer m.log.mu.Unlock()

	for i := range n {
		puts.Go(func() {
			if _, err := client.Put(short(t), fmt.Sprint("pods/", i), ""); err != nil {
				t.Error(err)
			}
		})
	}
	testkit.Eventually(t, "the puts are queued", func() error {
		if got := m.core.Counters().Pending; got != int64(n) {
			return fmt.Errorf("got %d, want %d", got, n)
		}
		return nil
	})
}

func TestKubernetesWatchCacheGetsOneRevisionPerMessage(t *testing.T) {
	const puts = 4
	for _, tc := range []struct {
		client                 string
		prevKV, progressNotify bool
		wantEvents             int // in the first message
	}{
		{client: "Kubernetes 1.37", prevKV: true, progressNotify: true, wantEvents: 1},
		{client: "Kubernetes 1.38", progressNotify: true, wantEvents: 1},
		{client: "another program", wantEvents: puts},
	} {
		t.Run(tc.client, func(t *testing.T) {
			m := startMember(t, memberOptions{})
			stream := watchStream(t, short(t), m)
			create(t, stream, &pb.WatchCreateRequest{
				Key: []byte("pods/"), RangeEnd: []byte("pods0"), PrevKv: tc.prevKV, ProgressNotify: tc.progressNotify,
			})

			commitTogether(t, m, puts)

			first := recv(t, stream)
			for len(first.Events) == 0 { // a progress notification
				first = recv(t, stream)
			}
			if got := len(first.Events); got != tc.wantEvents {
				t.Errorf("the first message has %d events, want %d", got, tc.wantEvents)
			}
		})
	}
}
