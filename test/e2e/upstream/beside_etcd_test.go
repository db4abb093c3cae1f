package upstream

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// The tests of this file send the same requests to Holdfast and to the real etcd. They allow the differences that docs/compat/etcd.md
// lists, and no others.

// besideEtcd starts a cluster of n members of each store.
func besideEtcd(t *testing.T, n int) (holdfast, etcd *fixture.TestCluster) {
	t.Helper()
	t.Parallel()
	original := func(h *clustertest.Host) { h.Binary = clustertest.EtcdProgram(t, "etcd") }
	return fixture.WithClients(t, clustertest.Start(t, clustertest.Etcd, n)), fixture.WithClients(t, clustertest.Start(t, clustertest.Etcd, n, original))
}

func TestEtcdReturnsTheSameRanges(t *testing.T) {
	a, b := besideEtcd(t, 1)
	holdfast, etcd := pb.NewKVClient(a.Dial().ActiveConnection()), pb.NewKVClient(b.Dial().ActiveConnection())
	fillForRanges(t, a.Dial())
	newest := fillForRanges(t, b.Dial())
	ways := []struct {
		name string
		read func(context.Context, pb.KVClient, *pb.RangeRequest) (*pb.RangeResponse, error)
	}{
		{"Range", func(ctx context.Context, kv pb.KVClient, r *pb.RangeRequest) (*pb.RangeResponse, error) {
			return kv.Range(ctx, r)
		}},
		{"RangeStream", streamedRange},
		{"Txn that reads", rangeInTxn()},
		{"Txn that writes", rangeInTxn(&pb.PutRequest{Key: []byte("k05"), Value: []byte("2")}, &pb.PutRequest{Key: []byte("k051"), Lease: 1})},
	}
	random, outcomes := rand.New(rand.NewPCG(1, 2)), map[string]int{}
	for range 4000 {
		r, way := randomRange(random, newest), ways[random.IntN(len(ways))]
		got, err := way.read(t.Context(), holdfast, r)
		want, wantErr := way.read(t.Context(), etcd, r)
		outcome := rangeDifference(r, got, want)
		switch {
		case fmt.Sprint(err) != fmt.Sprint(wantErr):
			t.Errorf("%s %v: %v; etcd: %v", way.name, r, err, wantErr)
		case outcome == "" && r.SortOrder == pb.RangeRequest_NONE && r.SortTarget != pb.RangeRequest_KEY:
			// Holdfast answers what etcd answers to the same request with the order given. It is sent to both, to keep their revisions equal.
			outcome = "sort target without an order"
			r.SortOrder = pb.RangeRequest_ASCEND
			if way.name == "RangeStream" {
				way = ways[0]
			}
			ascending, err := way.read(t.Context(), holdfast, r)
			testkit.Check(t, err)
			want, err = way.read(t.Context(), etcd, r)
			testkit.Check(t, err)
			if rangeDifference(r, ascending, want) == "" || !slices.EqualFunc(got.Kvs, ascending.Kvs, sameKey) {
				t.Errorf("%s %v, without the order:\n%v\netcd, with it:\n%v", way.name, r, got, want)
			}
		case outcome == "":
			t.Errorf("%s %v:\n%v\netcd:\n%v", way.name, r, got, want)
		}
		outcomes[outcome]++
	}
	t.Log(outcomes)
}

// fillForRanges writes keys of which many have the same version, revisions or value, and returns the newest revision.
func fillForRanges(t *testing.T, c *clientv3.Client) (revision int64) {
	_, err := pb.NewLeaseClient(c.ActiveConnection()).LeaseGrant(t.Context(), &pb.LeaseGrantRequest{ID: 1, TTL: 3600})
	testkit.Check(t, err)
	random := rand.New(rand.NewPCG(3, 4))
	for range 40 {
		var ops []clientv3.Op
		for _, k := range random.Perm(40)[:1+random.IntN(5)] {
			op := clientv3.OpPut(fmt.Sprintf("k%02d", k), fmt.Sprint(random.IntN(8)), clientv3.WithLease(clientv3.LeaseID(random.IntN(2))))
			if random.IntN(10) == 0 {
				op = clientv3.OpDelete(fmt.Sprintf("k%02d", k))
			}
			ops = append(ops, op)
		}
		resp, err := c.Txn(t.Context()).Then(ops...).Commit()
		testkit.Check(t, err)
		revision = resp.Header.Revision
	}
	_, err = c.Compact(t.Context(), 5)
	testkit.Check(t, err)
	return revision
}

func randomRange(random *rand.Rand, newest int64) *pb.RangeRequest {
	sometimes := func(oneIn int, least, most int64) int64 {
		if random.IntN(oneIn) > 0 {
			return 0
		}
		return least + random.Int64N(most-least+1)
	}
	r := &pb.RangeRequest{
		Key:       fmt.Appendf(nil, "k%02d", random.IntN(20)),
		RangeEnd:  [][]byte{nil, {0}, {0}, []byte("k12"), []byte("k30")}[random.IntN(5)],
		SortOrder: pb.RangeRequest_SortOrder(random.IntN(3)), SortTarget: pb.RangeRequest_SortTarget(random.IntN(5)),
		Limit: sometimes(2, -1, 20), Revision: sometimes(4, -1, newest), KeysOnly: random.IntN(3) == 0, CountOnly: random.IntN(10) == 0,
		MinModRevision: sometimes(10, -1, newest), MaxModRevision: sometimes(10, -1, newest),
		MinCreateRevision: sometimes(10, -1, newest), MaxCreateRevision: sometimes(10, -1, newest),
	}
	return r
}

func rangeInTxn(before ...*pb.PutRequest) func(context.Context, pb.KVClient, *pb.RangeRequest) (*pb.RangeResponse, error) {
	return func(ctx context.Context, kv pb.KVClient, r *pb.RangeRequest) (*pb.RangeResponse, error) {
		var ops []*pb.RequestOp
		for _, put := range before {
			ops = append(ops, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}})
		}
		resp, err := kv.Txn(ctx, &pb.TxnRequest{Success: append(ops, &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: r}})})
		if err != nil {
			return nil, err
		}
		return resp.Responses[len(before)].GetResponseRange(), nil
	}
}

func streamedRange(ctx context.Context, kv pb.KVClient, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	stream, err := kv.RangeStream(ctx, r)
	if err != nil {
		return nil, err
	}
	for whole := (&pb.RangeResponse{}); ; {
		chunk, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return whole, nil
		} else if err != nil {
			return nil, err
		}
		proto.Merge(whole, chunk.RangeResponse)
	}
}

func sameKey(a, b *mvccpb.KeyValue) bool { return bytes.Equal(a.Key, b.Key) }

// rangeDifference names how two answers differ; "" if by more than the order of keys with equal sort values.
func rangeDifference(r *pb.RangeRequest, got, want *pb.RangeResponse) string {
	if got.GetHeader().GetRevision() != want.GetHeader().GetRevision() || got.GetCount() != want.GetCount() || got.GetMore() != want.GetMore() {
		return ""
	}
	if slices.EqualFunc(got.GetKvs(), want.GetKvs(), func(a, b *mvccpb.KeyValue) bool { return proto.Equal(a, b) }) {
		return "same"
	}
	by := func(kv *mvccpb.KeyValue) string {
		return fmt.Sprint([]any{kv.Key, kv.Version, kv.CreateRevision, kv.ModRevision, kv.Value}[r.SortTarget])
	}
	tied := func(a, b *mvccpb.KeyValue) bool { return by(a) == by(b) && (!sameKey(a, b) || proto.Equal(a, b)) }
	if got.Count > 12 && slices.EqualFunc(got.Kvs, want.Kvs, tied) { // Go's sort is stable up to 12 elements
		return "order of ties"
	}
	return ""
}

// TestEtcdSendsTheSameWatchFragments: a client with gRPC's default limit reads nothing while large values are replaced, and then gets the same events
// from both stores. A large revision comes in the same fragments.
func TestEtcdSendsTheSameWatchFragments(t *testing.T) {
	holdfast, etcd := besideEtcd(t, 1)
	if got, want := largeEvents(t, holdfast.Dial()), largeEvents(t, etcd.Dial()); !slices.Equal(got, want) {
		t.Errorf("got\n%s\netcd:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func largeEvents(t *testing.T, c *clientv3.Client) (seen []string) {
	const keys = 20
	w, err := pb.NewWatchClient(c.ActiveConnection()).Watch(t.Context(), grpc.MaxCallRecvMsgSize(4<<20))
	testkit.Check(t, err)
	create := &pb.WatchCreateRequest{Key: []byte("k"), RangeEnd: []byte("l"), PrevKv: true, Fragment: true}
	testkit.Check(t, w.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}))
	_, err = w.Recv()
	testkit.Check(t, err)
	for i := range 2 * keys {
		_, err := c.Put(t.Context(), fmt.Sprint("k", i%keys), strings.Repeat("v", 300_000))
		testkit.Check(t, err)
	}
	_, err = c.Delete(t.Context(), "k", clientv3.WithPrefix())
	testkit.Check(t, err)
	for events := 0; events < 3*keys; {
		resp, err := w.Recv()
		testkit.Check(t, err)
		events += len(resp.Events)
		line := fmt.Sprintf("revision %d, fragment %t:", resp.Header.Revision, resp.Fragment)
		for _, e := range resp.Events {
			line += fmt.Sprintf(" %s %s %d %d", e.Type, e.Kv.Key, len(e.Kv.Value), len(e.PrevKv.GetValue()))
		}
		seen = append(seen, line)
	}
	return seen
}

// TestEtcdAnswersTheSameCallsWithoutQuorum: a member without a quorum answers the same calls as a member of etcd.
func TestEtcdAnswersTheSameCallsWithoutQuorum(t *testing.T) {
	holdfast, etcd := besideEtcd(t, 2)
	want, got := callsWithoutQuorum(t, etcd), callsWithoutQuorum(t, holdfast)
	for name := range want {
		// etcd has no time limit of its own for a call that goes through its log.
		if waits := strings.Contains(want[name], "deadline") || strings.Contains(want[name], "RST_STREAM"); got[name] != want[name] && (!waits || got[name] == "OK") {
			t.Errorf("%s: %s; etcd: %s", name, got[name], want[name])
		}
	}
}

func callsWithoutQuorum(t *testing.T, c *fixture.TestCluster) map[string]string {
	cl := c.Dial(0)
	lease, err := cl.Grant(t.Context(), 600)
	testkit.Check(t, err)
	c.Members[1].Kill()
	testkit.Until(t, "the member has lost its leader", func() bool {
		st, err := cl.Status(t.Context(), c.Members[0].URL(clustertest.Client))
		testkit.Check(t, err)
		return st.Leader == 0
	})
	key, id := []byte("k"), int64(lease.ID)
	stale := &pb.RangeRequest{Key: key, Serializable: true}
	calls := map[string]proto.Message{
		"KV/Range": &pb.RangeRequest{Key: key}, "KV/Range serializable": stale, "KV/RangeStream serializable": stale,
		"KV/Range serializable and sorted": &pb.RangeRequest{Key: key, RangeEnd: []byte{0}, Serializable: true, SortOrder: pb.RangeRequest_DESCEND},
		"KV/Txn serializable":              &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: stale}}}},
		"Watch/Watch":                      &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: key}}},
		"Lease/LeaseLeases":                &pb.LeaseLeasesRequest{},
		"Lease/LeaseTimeToLive":            &pb.LeaseTimeToLiveRequest{ID: id},
		"Lease/LeaseKeepAlive":             &pb.LeaseKeepAliveRequest{ID: id},
		"Cluster/MemberList":               &pb.MemberListRequest{},
		"Cluster/MemberList linearizable":  &pb.MemberListRequest{Linearizable: true},
		"Maintenance/Alarm":                &pb.AlarmRequest{},
		"Maintenance/Status":               &pb.StatusRequest{},
		"Maintenance/Hash":                 &pb.HashRequest{},
		"Maintenance/HashKV":               &pb.HashKVRequest{},
		"Maintenance/Defragment":           &pb.DefragmentRequest{},
		"Maintenance/Snapshot":             &pb.SnapshotRequest{},
		"Auth/AuthStatus":                  &pb.AuthStatusRequest{},
		"Auth/UserList":                    &pb.AuthUserListRequest{},
		"Auth/RoleList":                    &pb.AuthRoleListRequest{},
	}
	var (
		mu       sync.Mutex
		all      sync.WaitGroup
		outcomes = map[string]string{}
	)
	for name, request := range calls {
		all.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			defer cancel()
			method, _, _ := strings.Cut(name, " ")
			err := firstAnswer(ctx, cl.ActiveConnection(), "/etcdserverpb."+method, request)
			mu.Lock()
			defer mu.Unlock()
			outcomes[name] = cmp.Or(status.Convert(err).Message(), "OK")
		})
	}
	all.Wait()
	return outcomes
}

// firstAnswer sends one request to a method of any kind, and waits for one answer.
func firstAnswer(ctx context.Context, conn *grpc.ClientConn, method string, request proto.Message) error {
	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, method)
	if err != nil {
		return err
	}
	if err := stream.SendMsg(request); err != nil {
		return err
	}
	return stream.RecvMsg(&pb.StatusRequest{}) // it has no fields, so it takes every answer
}
