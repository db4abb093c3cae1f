package etcdapi

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/base/budget"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestLargeAnswersMatchSmall: an answer that is built in pieces has the same bytes as one that is built at once.
func TestLargeAnswersMatchSmall(t *testing.T) {
	a := &API{o: Options{Budget: budget.New(budget.Options{})}}
	var kvs []mvcc.KV
	for i := range 40 {
		kvs = append(kvs, mvcc.KV{Key: fmt.Appendf(nil, "key %d", i), Value: bytes.Repeat([]byte{byte(i)}, i*i*100), CreateRevision: int64(i), ModRevision: 1e9, Version: 5, Lease: int64(i % 3)})
	}
	h := header{cluster: 1 << 60, member: 7, revision: 1e9, term: 3}
	inner := &state.TxnResult{Succeeded: true, Revision: 9, Results: []state.OpResult{{Range: &mvcc.Page{KVs: kvs, Revision: 9, Count: 77, More: true}}, {}}}
	for _, m := range []wireMessage{
		&rangeResponse{header: h, kvs: kvs, more: true, count: 1e6}, &rangeResponse{noHeader: true}, &rangeResponse{header: h},
		&rangeStreamResponse{rangeResponse{header: h, kvs: kvs, count: 40}},
		&deleteResponse{header: h, deleted: 40, prev: kvs},
		&putResponse{header: h, prev: &kvs[39]},
		newTxnResponse(h, &state.TxnResult{Succeeded: true, Results: []state.OpResult{
			{Txn: inner}, {Delete: &state.DeleteResult{Revision: 3, Deleted: 40, Prev: kvs}}, {Put: &state.PutResult{Revision: 3, Prev: &kvs[1]}}, {Txn: &state.TxnResult{}},
		}}),
	} {
		l := a.newLarge(t.Context())
		must(t, l.add(m))
		want := m.appendWire(nil)
		if got := l.appendWire(nil); !bytes.Equal(got, want) || l.wireSize() != len(want) || m.wireSize() != len(want) {
			t.Errorf("%T: %d bytes in pieces, want %d", m, len(got), len(want))
		}
		out := l.take()
		if !bytes.Equal(out.Materialize(), want) {
			t.Errorf("%T: other bytes were sent", m)
		}
		out.Free()
		if s := a.o.Budget.Stats(); s.Used != 0 {
			t.Fatalf("%T: %d bytes are held after the reader has taken everything", m, s.Used)
		}
	}
}

// TestLargeAnswers requests more than one piece with every kind of read, and compares the answers with the store.
func TestLargeAnswers(t *testing.T) {
	small := budget.New(budget.Options{Bytes: 3 << 20, MaxBuilding: 2}) // every answer is larger than that
	m := startMember(t, memberOptions{api: func(o *Options) { o.Budget = small }})
	c, ctx := m.client(), short(t)
	const n = 50
	value := strings.Repeat("v", 100<<10)
	for i := range n {
		_, err := c.Put(ctx, fmt.Sprintf("k%02d", i), fmt.Sprint(n-i, value))
		must(t, err)
	}
	for _, x := range []struct {
		name string
		opts []clientv3.OpOption
		want int
	}{
		{"all", nil, n}, {"limit", []clientv3.OpOption{clientv3.WithLimit(n - 1)}, n - 1}, {"old revision", []clientv3.OpOption{clientv3.WithRev(n)}, n - 1},
		{"serializable", []clientv3.OpOption{clientv3.WithSerializable()}, n}, {"ascending", []clientv3.OpOption{clientv3.WithSort(clientv3.SortByKey, clientv3.SortAscend)}, n},
		{"descending", []clientv3.OpOption{clientv3.WithSort(clientv3.SortByKey, clientv3.SortDescend)}, n},
		{"by value", []clientv3.OpOption{clientv3.WithSort(clientv3.SortByValue, clientv3.SortAscend)}, n},
		{"keys only", []clientv3.OpOption{clientv3.WithKeysOnly()}, n}, {"filtered", []clientv3.OpOption{clientv3.WithMinModRev(3)}, n - 1},
	} {
		got, err := c.Get(ctx, "k", append(x.opts, clientv3.WithPrefix())...)
		if err != nil {
			t.Fatalf("%s: %v", x.name, err)
		}
		count := int64(n)
		if x.name == "old revision" {
			count--
		}
		if len(got.Kvs) != x.want || got.Count != count || got.More != (x.name == "limit") {
			t.Errorf("%s: %d keys, count %d, more %v", x.name, len(got.Kvs), got.Count, got.More)
		}
		seen := map[string]bool{}
		for _, kv := range got.Kvs {
			if x.name != "keys only" && len(kv.Value) < len(value) || seen[string(kv.Key)] {
				t.Fatalf("%s: a wrong value under %s", x.name, kv.Key)
			}
			seen[string(kv.Key)] = true
		}
	}
	get := clientv3.OpGet("k", clientv3.WithPrefix())
	txn, err := c.Txn(ctx).Then(get, clientv3.OpTxn(nil, []clientv3.Op{get}, nil)).Commit()
	must(t, err)
	if a, b := len(txn.Responses[0].GetResponseRange().Kvs), len(txn.Responses[1].GetResponseTxn().Responses[0].GetResponseRange().Kvs); a != n || b != n {
		t.Errorf("transaction: %d and %d keys", a, b)
	}
	_, web := m.post("/v3/kv/range", `{"key":"aw==","range_end":"bA=="}`)
	if n := strings.Count(web, `"mod_revision"`); n != 50 {
		t.Errorf("gateway: %d keys", n)
	}
	del, err := c.Delete(ctx, "k", clientv3.WithPrefix(), clientv3.WithPrevKV())
	must(t, err)
	if len(del.PrevKvs) != n {
		t.Errorf("deleted: %d keys", len(del.PrevKvs))
	}
	if s := small.Stats(); s.Used != 0 || s.Waiting != 0 {
		t.Errorf("held after all was read: %+v", s)
	}
}

// TestSortedRangeOnMemberThatIsBehind: a client gets a revision from one member and sends it to another member that has not applied it yet.
func TestSortedRangeOnMemberThatIsBehind(t *testing.T) {
	m := startMember(t, memberOptions{})
	c, ctx := m.client(), short(t)
	put, err := c.Put(ctx, "a", "1")
	must(t, err)
	apply := func() {
		_, err := c.Put(ctx, "b", "2")
		must(t, err)
	}
	m.log.behind.Store(&apply)
	got, err := c.Get(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(put.Header.Revision+1), clientv3.WithSort(clientv3.SortByKey, clientv3.SortDescend))
	must(t, err)
	if len(got.Kvs) != 2 || string(got.Kvs[0].Key) != "b" {
		t.Errorf("%v", got.Kvs)
	}
}

// TestQuorumWaitHoldsNoMemory: without a leader, reads that wait for one must not reserve memory that other reads could use.
func TestQuorumWaitHoldsNoMemory(t *testing.T) {
	b := budget.New(budget.Options{Bytes: 8 << 20})
	m := startMember(t, memberOptions{api: func(o *Options) { o.Budget = b }})
	c, ctx := m.client(), short(t)
	for i := range 3 {
		_, err := c.Put(ctx, fmt.Sprint(i), strings.Repeat("v", 1<<20))
		must(t, err)
	}
	other := b.Begin(nil)
	var held, rounds atomic.Int64
	var look func()
	look = func() {
		held.Store(max(held.Load(), b.Stats().Used-other.Reserved()))
		rounds.Add(1)
		m.log.behind.Store(&look)
	}
	look()
	for name, opts := range map[string][]clientv3.OpOption{"ascending": nil, "descending": {clientv3.WithSort(clientv3.SortByKey, clientv3.SortDescend)}} {
		if !other.TryGrow(8 << 20) {
			t.Fatal("no room")
		}
		before, done := rounds.Load(), make(chan error, 1)
		var got *clientv3.GetResponse
		go func() {
			var err error
			got, err = c.Get(ctx, "", append(opts, clientv3.WithPrefix())...)
			done <- err
		}()
		testkit.Until(t, "the read waits for memory", func() bool { return b.Stats().Waiting > 0 })
		other.End()
		must(t, <-done)
		if len(got.Kvs) != 3 || held.Load() != 0 || rounds.Load() == before {
			t.Errorf("%s: %d keys, %d bytes held in %d rounds of the log", name, len(got.Kvs), held.Load(), rounds.Load()-before)
		}
	}
}

// TestLostAnswerReleasesMemory: the memory of a call that panicked is released, and waiting calls get it.
func TestLostAnswerReleasesMemory(t *testing.T) {
	a := &API{o: Options{Budget: budget.New(budget.Options{MaxBuilding: 2, PaceWindow: 100 * time.Millisecond})}}
	for range 2 {
		l, err := a.reserve(t.Context(), 3<<20)
		must(t, err)
		must(t, l.raw(9, func(b []byte) []byte { return append(b, "the begin"...) }))
	}
	next, err := a.reserve(short(t), 3<<20)
	must(t, err)
	next.drop()
	testkit.Until(t, "all memory is released", func() bool {
		runtime.GC()
		return a.o.Budget.Stats().Used == 0
	})
}

// stalled is the connection of a client that stops reading when the test says so. Cutting it closes both ends.
type stalled struct {
	net.Conn
	stop   atomic.Bool
	closed atomic.Bool
	ended  chan struct{}
}

func (s *stalled) Read(b []byte) (int, error) {
	if s.stop.Load() {
		<-s.ended
	}
	return s.Conn.Read(b)
}

func (s *stalled) Close() error {
	if !s.closed.Swap(true) {
		close(s.ended)
	}
	return s.Conn.Close()
}

func (s *stalled) Closed() bool { return s.closed.Load() }

// TestSlowReaderIsCut: the answer of a client that does not read is dropped, so that a waiting call gets its memory and its whole answer. The
// slow client gets an error after which clients retry.
func TestSlowReaderIsCut(t *testing.T) {
	slow := &stalled{ended: make(chan struct{})}
	b := budget.New(budget.Options{Bytes: 4 << 20, PaceWindow: 200 * time.Millisecond})
	m := startMember(t, memberOptions{api: func(o *Options) {
		o.Budget = b
		o.Reader = func(ctx context.Context) budget.Reader {
			if from, _ := peer.FromContext(ctx); slow.stop.Load() && from.Addr.String() == slow.LocalAddr().String() {
				return slow
			}
			return nil
		}
	}})
	c, ctx := m.client(), short(t)
	const n = 20
	for i := range n {
		_, err := c.Put(ctx, fmt.Sprintf("k%02d", i), strings.Repeat("v", 1<<20))
		must(t, err)
	}
	conn, err := grpc.NewClient("passthrough:///"+m.addr, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1<<30)),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
			slow.Conn = conn
			return slow, err
		}))
	must(t, err)
	defer conn.Close()
	all := &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l")}
	_, err = pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte("x")}) // connected
	must(t, err)
	slow.stop.Store(true)
	given := make(chan error, 1)
	go func() {
		_, err := pb.NewKVClient(conn).Range(ctx, all)
		given <- err
	}()
	testkit.Until(t, "the unread response holds 10 MiB", func() bool { return b.Stats().Used >= 10<<20 })
	got, err := c.Get(ctx, "k", clientv3.WithPrefix())
	must(t, err)
	if len(got.Kvs) != n {
		t.Errorf("%d keys", len(got.Kvs))
	}
	if err := <-given; status.Code(err) != codes.Unavailable {
		t.Errorf("who did not read: %v", err)
	}
	if s := b.Stats(); s.Cut != 1 {
		t.Errorf("%+v", s)
	}
}
