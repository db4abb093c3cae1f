package etcdapi

import (
	"context"
	"io"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// lateStream delivers one create request when arrive is closed, as the transport does with a
// request that it has buffered.
type lateStream struct {
	written
	arrive    chan struct{}
	delivered bool
}

func (s *lateStream) RecvMsg(m any) error {
	if s.delivered {
		return io.EOF
	}
	<-s.arrive
	s.delivered = true

	create := &pb.WatchCreateRequest{Key: []byte("k")}
	m.(*pb.WatchRequest).RequestUnion = &pb.WatchRequest_CreateRequest{CreateRequest: create}
	return nil
}

func TestEndedWatchCallStartsNoWatch(t *testing.T) {
	m := startMember(t, memberOptions{})
	ctx, leave := context.WithCancel(t.Context())
	stream := &lateStream{written: written{ctx: ctx}, arrive: make(chan struct{})}

	leave()
	if err := m.api.watch(stream); err == nil {
		t.Error("the call of a client that has left ended without an error")
	}
	close(stream.arrive)
	m.api.Wait()

	if n := m.core.Counters().Watchers; n != 0 {
		t.Errorf("%d watches are left, want 0", n)
	}
	if n := len(stream.sent); n != 0 {
		t.Errorf("%d responses were sent after the call, want 0", n)
	}
}
