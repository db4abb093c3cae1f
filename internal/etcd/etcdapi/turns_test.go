package etcdapi

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"holdfast.dev/holdfast/internal/base/budget"
	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/watch"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// startWithTurns returns a member whose callers all count as one connection, in a queue with one slot.
// It has the given number of keys below "k".
func startWithTurns(t *testing.T, api func(*Options), keys, valueBytes int) (*member, turns.Caller) {
	caller := turns.Caller{Queue: turns.NewQueue(1, nil)}
	m := startMember(t, memberOptions{
		core: func(o *core.Options) { o.Caller = func(context.Context) turns.Caller { return caller } },
		api:  api,
	})
	c := m.client()
	for i := range keys {
		_, err := c.Put(short(t), fmt.Sprintf("k%04d", i), strings.Repeat("v", valueBytes))
		must(t, err)
	}
	return m, caller
}

// expensiveCalls returns a call of each kind that reads all keys below "k".
func expensiveCalls(t *testing.T, m *member) map[string]func(context.Context) error {
	conn, err := grpc.NewClient(m.addr, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1<<30)),
		grpc.WithStaticStreamWindowSize(64<<10))
	must(t, err)
	t.Cleanup(func() { conn.Close() })
	kv, key, end := pb.NewKVClient(conn), []byte("k"), []byte("l")
	get := func(r *pb.RangeRequest) func(context.Context) error {
		r.Key, r.RangeEnd = key, end
		return func(ctx context.Context) error { return second(kv.Range(ctx, r)) }
	}
	txn := func(r *pb.TxnRequest) func(context.Context) error {
		return func(ctx context.Context) error { return second(kv.Txn(ctx, r)) }
	}
	return map[string]func(context.Context) error{
		"range":      get(&pb.RangeRequest{}),
		"sorted":     get(&pb.RangeRequest{SortTarget: pb.RangeRequest_MOD, SortOrder: pb.RangeRequest_DESCEND, Limit: 1}),
		"filtered":   get(&pb.RangeRequest{MinModRevision: 3}),
		"old count":  get(&pb.RangeRequest{CountOnly: true, Revision: 2}),
		"txn":        txn(&pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: key, RangeEnd: end}}}}}),
		"comparison": txn(&pb.TxnRequest{Compare: []*pb.Compare{{Key: key, RangeEnd: end, Result: pb.Compare_GREATER, TargetUnion: &pb.Compare_Version{}}}}),
		"stream": func(ctx context.Context) error {
			stream, err := kv.RangeStream(ctx, &pb.RangeRequest{Key: key, RangeEnd: end})
			for err == nil {
				_, err = stream.Recv()
			}
			if err == io.EOF {
				return nil
			}
			return err
		},
		"watch": func(ctx context.Context) error {
			// etcd's client keeps the stream open if it is canceled before the watch is confirmed.
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			stream, err := pb.NewWatchClient(conn).Watch(ctx)
			if err == nil {
				create := &pb.WatchCreateRequest{Key: key, RangeEnd: end, StartRevision: 1}
				err = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})
			}
			for err == nil {
				var resp *pb.WatchResponse
				resp, err = stream.Recv()
				if events := resp.GetEvents(); len(events) > 0 && string(events[len(events)-1].Kv.Key) == "k0299" {
					return nil
				}
			}
			return err
		},
		"gateway": func(ctx context.Context) error {
			r, _ := http.NewRequestWithContext(ctx, http.MethodPost, m.web.URL+"/v3/kv/range", strings.NewReader(`{"key":"aw==","range_end":"bA=="}`))
			resp, err := m.web.Client().Do(r)
			if err != nil {
				return err
			}
			defer resp.Body.Close()
			return second(io.Copy(io.Discard, resp.Body))
		},
	}
}

func second[T any](_ T, err error) error { return err }

func awaitTurns(t *testing.T, q *turns.Queue, running, waiting int) {
	t.Helper()
	testkit.Eventually(t, "the expected turns", func() error {
		if s := q.Stats(); s.Running != running || s.Waiting != waiting {
			return fmt.Errorf("%d turns run and %d wait, want %d and %d", s.Running, s.Waiting, running, waiting)
		}
		return nil
	})
}

func TestExpensiveCallsWaitAndLeaveWithTheirCallers(t *testing.T) {
	t.Parallel()
	m, caller := startWithTurns(t, nil, 300, 1000)
	for name, call := range expensiveCalls(t, m) {
		t.Run(name, func(t *testing.T) {
			// Other connections use up the turns of the host. A watch would run beside a turn of its
			// own connection, and every call beside a single long turn.
			var others [2]*turns.Work
			for i := range others {
				neighbor := caller
				neighbor.Connection = i
				others[i] = turns.Begin(neighbor)
				defer others[i].End()
				must(t, others[i].Take(t.Context()))
			}

			ctx, giveUp := context.WithCancel(t.Context())
			defer giveUp()
			results := make(chan error, 2)
			go func() { results <- call(ctx) }()
			go func() { results <- call(t.Context()) }()
			awaitTurns(t, caller.Queue, 2, 2)
			if giveUp(); <-results == nil {
				t.Error("a call succeeded without a turn, want it to wait")
			}
			awaitTurns(t, caller.Queue, 2, 1)
			others[0].End()
			others[1].End()
			must(t, <-results)
			awaitTurns(t, caller.Queue, 0, 0)
		})
	}
}

func TestCheapCallsNeverWait(t *testing.T) {
	t.Parallel()
	m, caller := startWithTurns(t, nil, 300, 1000)
	other := turns.Begin(caller)
	defer other.End()
	must(t, other.Take(t.Context()))
	c, ctx := m.client(), short(t)
	events := c.Watch(ctx, "large", clientv3.WithCreatedNotify())
	<-events
	must(t, second(c.Put(ctx, "large", strings.Repeat("v", 1<<20))))
	if resp := <-events; len(resp.Events) != 1 {
		t.Errorf("got %+v, want the live event", resp)
	}
	must(t, second(c.Get(ctx, "large")))
	must(t, second(c.Get(ctx, "k", clientv3.WithPrefix(), clientv3.WithLimit(10))))
	must(t, second(c.Get(ctx, "k", clientv3.WithPrefix(), clientv3.WithCountOnly())))
	session, err := concurrency.NewSession(c)
	must(t, err)
	defer session.Close()
	must(t, concurrency.NewMutex(session, "mutex").Lock(ctx))
	must(t, second(c.KeepAliveOnce(ctx, session.Lease())))
	must(t, second(c.Delete(ctx, "k", clientv3.WithPrefix())))
}

// knownConn tells the budget when the test has closed a connection.
type knownConn struct{ closed atomic.Bool }

func (c *knownConn) Close() error { return nil }
func (c *knownConn) Closed() bool { return c.closed.Load() }

// Each client reads a little and then stalls, so the member would hold one large message for each.
func TestStalledStreamsHoldNoTurnAndShareTheBudget(t *testing.T) {
	t.Parallel()
	const clients, limit = 16, 4 << 20
	for name, open := range map[string]func(context.Context, *grpc.ClientConn) error{
		"ranges": func(ctx context.Context, conn *grpc.ClientConn) error {
			stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, "/etcdserverpb.KV/Range")
			if err != nil {
				return err
			}
			return stream.SendMsg(&pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l"), Limit: 2})
		},
		"range streams": func(ctx context.Context, conn *grpc.ClientConn) error {
			return second(pb.NewKVClient(conn).RangeStream(ctx, &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l")}))
		},
		"watches": func(ctx context.Context, conn *grpc.ClientConn) error {
			stream, err := pb.NewWatchClient(conn).Watch(ctx)
			if err != nil {
				return err
			}
			return stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{
				CreateRequest: &pb.WatchCreateRequest{Key: []byte("k"), RangeEnd: []byte("l"), StartRevision: 1}}})
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			answers := budget.New(budget.Options{Bytes: limit, MediumBytes: limit / 4, PaceWindow: time.Second})
			var current atomic.Pointer[knownConn]
			current.Store(new(knownConn))
			m, caller := startWithTurns(t, func(o *Options) {
				o.Budget, o.Reader = answers, func(context.Context) budget.Reader { return current.Load() }
			}, 20, 200<<10)
			conn, err := grpc.NewClient(m.addr, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithStaticStreamWindowSize(64<<10))
			must(t, err)
			defer conn.Close()
			for range clients {
				must(t, open(t.Context(), conn))
			}
			// One response, of less than limit, is outside the budget.
			testkit.Eventually(t, "a full budget", func() error {
				if s, q := answers.Stats(), caller.Queue.Stats(); s.Waiting == 0 || s.Used > s.Bytes+limit || q.Running+q.Waiting > 0 {
					return fmt.Errorf("got %+v and %+v, want clients that wait for memory without a turn", s, q)
				}
				return nil
			})
			conn.Close()
			current.Swap(new(knownConn)).closed.Store(true)
			// The transport drops the responses of a closed connection without freeing them.
			testkit.Until(t, "the closed connection holds no memory", func() bool { return answers.Stats().Used == 0 })
			resp, err := m.client().Get(short(t), "k", clientv3.WithPrefix())
			if err != nil || len(resp.Kvs) != 20 {
				t.Errorf("after the stalled clients have gone: %v, want all keys", err)
			}
		})
	}
}

func TestWatchesShareTheEncodingOfALargeRevision(t *testing.T) {
	t.Parallel()
	events := make([]*watch.Event, 3*joinedEvents)
	for i := range events {
		events[i] = &watch.Event{KV: mvcc.KV{Key: fmt.Append(nil, i), Value: make([]byte, 300), ModRevision: 2}}
	}
	other := slices.Clone(events)
	other[1] = events[2] // a watch of other keys can have the same first event, last event and length
	for _, w := range []*clientWatch{{}, {prevKV: true}, {fragment: true}} {
		var got [3][][]byte
		for i, list := range [][]*watch.Event{events, slices.Clone(events), other} {
			parts, err := encodeEvents(list, w)
			single, _ := encodeParts(list, w, false)
			if got[i] = parts; err != nil || !bytes.Equal(bytes.Join(parts, nil), bytes.Join(single, nil)) {
				t.Errorf("%+v, watch %d: the joined encoding differs from that of single events (%v)", w, i, err)
			}
		}
		if &got[0][0][0] != &got[1][0][0] || len(got[0][0]) < spliceAt {
			t.Errorf("%+v: each watch has its own bytes, want shared parts that the transport does not copy", w)
		}
	}
}
