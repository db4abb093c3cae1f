package etcdapi

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/gorilla/websocket"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/emptypb"

	"holdfast.dev/holdfast/internal/etcd/etcdapi/lockpb"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/testutil/testkit"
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

// leaveWhileJoining makes a call whose caller leaves after the log has taken its key, and before
// that entry is applied.
func leaveWhileJoining(t *testing.T, m *member, call func(context.Context) error) {
	ctx, leave := context.WithCancel(t.Context())
	defer leave()

	m.log.mu.Lock()
	ended := make(chan error, 1)
	go func() { ended <- call(ctx) }()

	// The first write of a caller without a lease grants one.
	for granting := true; granting; {
		data := heldWrite(t, m)
		if granting = !bytes.Contains(data, []byte("queue/")); !granting {
			leave()
		}
		state.StampBatch(data, time.Now().UnixMilli())
		must(t, second(m.log.applyLocked(replica.Entry{Data: data})))
	}
	m.log.mu.Unlock()

	<-ended
}

func TestCallerThatLeavesWhileJoiningBlocksNoQueue(t *testing.T) {
	calls := map[string]func(context.Context, *API, int64) error{
		"lock": func(ctx context.Context, a *API, lease int64) error {
			return second(lockServer{API: a}.Lock(ctx, &lockpb.LockRequest{Name: []byte("queue"), Lease: lease}))
		},
		"campaign": func(ctx context.Context, a *API, lease int64) error {
			return second(electionServer{API: a}.Campaign(ctx, &lockpb.CampaignRequest{Name: []byte("queue"), Lease: lease}))
		},
	}
	const own, other = 1, 2

	for _, tc := range []struct {
		name          string
		holder, lease int64 // 0 means no holder, and no lease
		wantKeys      int64
	}{
		{name: "a waiter is removed", holder: other, lease: own, wantKeys: 1},
		{name: "a winner without a lease is removed", wantKeys: 0},
		{name: "a winner stays for its retry", lease: own, wantKeys: 1},
		{name: "an earlier call keeps its key", holder: own, lease: own, wantKeys: 1},
	} {
		for kind, call := range calls {
			t.Run(kind+"/"+tc.name, func(t *testing.T) {
				m := startMember(t, memberOptions{})
				for _, id := range []int64{own, other} {
					_, _, err := m.core.Leases.LeaseGrant(short(t), *m.who.Load(), id, 600)
					must(t, err)
				}
				if tc.holder != 0 {
					must(t, call(short(t), m.api, tc.holder))
				}

				leaveWhileJoining(t, m, func(ctx context.Context) error { return call(ctx, m.api, tc.lease) })

				got, err := m.client().Get(short(t), "queue/", clientv3.WithPrefix())
				must(t, err)
				if got.Count != tc.wantKeys {
					t.Errorf("the queue has %d keys, want %d", got.Count, tc.wantKeys)
				}
			})
		}
	}
}

// heldWrite waits for the next write, and keeps it from being applied. The caller holds m.log.mu.
func heldWrite(t *testing.T, m *member) (data []byte) {
	testkit.Eventually(t, "a write is proposed", func() error {
		if data, _ = m.core.Next(1 << 20); data == nil {
			return errors.New("no write is queued")
		}
		return nil
	})
	return data
}

func TestLateRemovalOfCanceledWaiterKeepsLockOfItsRetry(t *testing.T) {
	const own, other = 1, 2
	m := startMember(t, memberOptions{})
	for _, id := range []int64{own, other} {
		_, _, err := m.core.Leases.LeaseGrant(short(t), *m.who.Load(), id, 600)
		must(t, err)
	}
	locks := lockServer{API: m.api}
	lock := func(ctx context.Context, lease int64) (*lockpb.LockResponse, error) {
		return locks.Lock(ctx, &lockpb.LockRequest{Name: []byte("queue"), Lease: lease})
	}
	apply := func(data []byte) {
		state.StampBatch(data, time.Now().UnixMilli())
		must(t, second(m.log.applyLocked(replica.Entry{Data: data})))
	}
	holder, err := lock(short(t), other)
	must(t, err)

	// The waiter leaves while it joins, and the removal of its key is delayed.
	ctx, leave := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	m.log.mu.Lock()
	go func() { ended <- second(lock(ctx, own)) }()
	join := heldWrite(t, m)
	leave()
	apply(join)
	removal := heldWrite(t, m)
	m.log.mu.Unlock()

	must(t, second(locks.Unlock(short(t), &lockpb.UnlockRequest{Key: holder.Key})))
	retry, err := lock(short(t), own)
	must(t, err)

	m.log.mu.Lock()
	apply(removal)
	m.log.mu.Unlock()
	<-ended

	got, err := m.client().Get(short(t), string(retry.Key))
	must(t, err)
	if got.Count != 1 {
		t.Error("the retry was told that it holds the lock, but its key is gone")
	}
}

// A lastingCall runs until it is complete or ctx is done. lease is a lease that no other call uses.
type lastingCall func(ctx context.Context, conn *grpc.ClientConn, lease int64)

// readAll reads a stream to its end.
func readAll(stream grpc.ClientStream, err error) {
	for err == nil {
		err = stream.RecvMsg(new(emptypb.Empty))
	}
}

// lastingCalls returns a call of each kind that waits or streams. The keys below "k" must exist, and
// the lock "held" must have a holder.
func lastingCalls(m *member) map[string]lastingCall {
	key, end, held := []byte("k"), []byte("l"), []byte("held")
	watchJSON := fmt.Sprintf(`{"create_request":{"key":%q,"range_end":%q,"start_revision":1}}`, b64("k"), b64("l"))

	watchFrom := func(revision int64) lastingCall {
		create := &pb.WatchCreateRequest{Key: key, RangeEnd: end, StartRevision: revision}
		return func(ctx context.Context, conn *grpc.ClientConn, _ int64) {
			stream, err := pb.NewWatchClient(conn).Watch(ctx)
			for range 3 {
				if err == nil {
					err = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})
				}
			}
			readAll(stream, err)
		}
	}
	web := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}} // an idle connection has goroutines
	post := func(ctx context.Context, path, body string) {
		r, err := http.NewRequestWithContext(ctx, http.MethodPost, m.web.URL+path, strings.NewReader(body))
		if err != nil {
			m.t.Error(err)
			return
		}
		if response, err := web.Do(r); err == nil {
			_, _ = io.Copy(io.Discard, response.Body)
			response.Body.Close()
		}
	}
	overWebsocket := func(ctx context.Context, path, message string) {
		ws, _, err := websocket.DefaultDialer.DialContext(ctx, "ws"+strings.TrimPrefix(m.web.URL, "http")+path, nil)
		if err != nil {
			return
		}
		defer ws.Close()
		defer context.AfterFunc(ctx, func() { ws.Close() })()
		for err = ws.WriteMessage(websocket.TextMessage, []byte(message)); err == nil; {
			_, _, err = ws.ReadMessage()
		}
	}

	return map[string]lastingCall{
		"watch":         watchFrom(0),
		"resumed watch": watchFrom(1),
		"keep-alive": func(ctx context.Context, conn *grpc.ClientConn, lease int64) {
			stream, err := pb.NewLeaseClient(conn).LeaseKeepAlive(ctx)
			if err == nil {
				err = stream.Send(&pb.LeaseKeepAliveRequest{ID: lease})
			}
			readAll(stream, err)
		},
		"range": func(ctx context.Context, conn *grpc.ClientConn, _ int64) {
			_, _ = pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: key, RangeEnd: end})
		},
		"range stream": func(ctx context.Context, conn *grpc.ClientConn, _ int64) {
			readAll(pb.NewKVClient(conn).RangeStream(ctx, &pb.RangeRequest{Key: key, RangeEnd: end}))
		},
		"put": func(ctx context.Context, conn *grpc.ClientConn, _ int64) {
			_, _ = pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("other")})
		},
		"snapshot": func(ctx context.Context, conn *grpc.ClientConn, _ int64) {
			readAll(pb.NewMaintenanceClient(conn).Snapshot(ctx, &pb.SnapshotRequest{}))
		},
		"lock": func(ctx context.Context, conn *grpc.ClientConn, lease int64) {
			_, _ = lockpb.NewLockClient(conn).Lock(ctx, &lockpb.LockRequest{Name: held, Lease: lease})
		},
		"campaign": func(ctx context.Context, conn *grpc.ClientConn, lease int64) {
			_, _ = lockpb.NewElectionClient(conn).Campaign(ctx, &lockpb.CampaignRequest{Name: held, Lease: lease})
		},
		"observe": func(ctx context.Context, conn *grpc.ClientConn, _ int64) {
			readAll(lockpb.NewElectionClient(conn).Observe(ctx, &lockpb.LeaderRequest{Name: held}))
		},
		"JSON watch": func(ctx context.Context, _ *grpc.ClientConn, _ int64) {
			post(ctx, "/v3/watch", watchJSON)
		},
		"JSON range": func(ctx context.Context, _ *grpc.ClientConn, _ int64) {
			post(ctx, "/v3/kv/range", fmt.Sprintf(`{"key":%q,"range_end":%q}`, b64("k"), b64("l")))
		},
		"JSON lock": func(ctx context.Context, _ *grpc.ClientConn, lease int64) {
			post(ctx, "/v3/lock/lock", fmt.Sprintf(`{"name":%q,"lease":%d}`, b64("held"), lease))
		},
		"JSON observe": func(ctx context.Context, _ *grpc.ClientConn, _ int64) {
			post(ctx, "/v3/election/observe", fmt.Sprintf(`{"name":%q}`, b64("held")))
		},
		"JSON snapshot": func(ctx context.Context, _ *grpc.ClientConn, _ int64) {
			post(ctx, "/v3/maintenance/snapshot", "{}")
		},
		"websocket watch": func(ctx context.Context, _ *grpc.ClientConn, _ int64) {
			overWebsocket(ctx, "/v3/watch", watchJSON)
		},
		"websocket keep-alive": func(ctx context.Context, _ *grpc.ClientConn, lease int64) {
			overWebsocket(ctx, "/v3/lease/keepalive", fmt.Sprintf(`{"ID":%d}`, lease))
		},
	}
}

// TestAbandonedCallsLeaveNothing cancels each kind of call at many moments, from before its request
// is sent until it waits or streams.
func TestAbandonedCallsLeaveNothing(t *testing.T) {
	const callers = 4
	m, caller := startWithTurns(t, nil, 2, 200<<10)
	ctx, conn, client := t.Context(), dial(t, m.addr), m.client()
	for id := range int64(callers + 1) {
		must(t, second(pb.NewLeaseClient(conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: id + 1, TTL: 3600})))
	}
	must(t, second(lockpb.NewLockClient(conn).Lock(ctx, &lockpb.LockRequest{Name: []byte("held"), Lease: callers + 1})))

	queued := func() int64 {
		queue, err := client.Get(ctx, "held/", clientv3.WithPrefix(), clientv3.WithCountOnly())
		must(t, err)
		return queue.Count - 1
	}
	queued() // connects the client
	goroutines := runtime.NumGoroutine()

	nothingLeft := func() error {
		core, turns, memory := m.core.Counters(), caller.Queue.Stats(), m.api.o.Budget.Stats()
		for name, n := range map[string]int64{
			"further goroutines": int64(max(runtime.NumGoroutine()-goroutines, 0)),
			"watches":            core.Watchers,
			"proposals":          core.Pending,
			"turns":              int64(turns.Running + turns.Waiting),
			"waiters for memory": int64(memory.Waiting),
			"reserved bytes":     memory.Used,
			"waiting keys":       queued(),
		} {
			if n != 0 {
				return fmt.Errorf("%d %s are left, want 0", n, name)
			}
		}
		return nil
	}

	for name, call := range lastingCalls(m) {
		var running sync.WaitGroup
		for id := range int64(callers) {
			running.Go(func() {
				for patience := time.Duration(10+5*id) * time.Microsecond; patience < 20*time.Millisecond; patience *= 3 {
					// A deadline would also tell the member when the caller leaves.
					ctx, leave := context.WithCancel(ctx)
					time.AfterFunc(patience, leave)
					call(ctx, conn, id+1)
				}
			})
		}
		running.Wait()
		testkit.Eventually(t, name+" ends with its caller", nothingLeft)
	}
}
