package etcdapi

import (
	"bufio"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// TestWatchFitsClients: deletions are small, but their previous values together are more than clients accept in one message.
func TestWatchFitsClients(t *testing.T) {
	t.Parallel()
	const keys, valueSize = 24, 200 << 10
	m := startMember(t, memberOptions{})
	c := m.client()
	fill := func(prefix string) (next int64) {
		for i := range keys {
			put, err := c.Put(t.Context(), fmt.Sprint(prefix, i), strings.Repeat("v", valueSize))
			must(t, err)
			next = put.Header.Revision + 1
		}
		return next
	}
	singly := fill("single/")
	for i := range keys {
		_, err := c.Delete(t.Context(), fmt.Sprint("single/", i))
		must(t, err)
	}
	together := fill("together/")
	_, err := c.Delete(t.Context(), "together/", clientv3.WithPrefix())
	must(t, err)

	// receive returns the number of messages, and of fragments among them, that deliver the deletions.
	receive := func(r *pb.WatchCreateRequest, options ...grpc.CallOption) (messages, fragments int) {
		conn, err := grpc.NewClient(m.addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
		must(t, err)
		defer conn.Close()
		w, err := pb.NewWatchClient(conn).Watch(t.Context(), options...)
		must(t, err)
		r.RangeEnd, r.PrevKv = []byte(clientv3.GetPrefixRangeEnd(string(r.Key))), true
		must(t, w.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: r}}))
		for events := 0; events < keys; {
			resp, err := w.Recv()
			must(t, err)
			for _, e := range resp.Events {
				if events++; len(e.PrevKv.GetValue()) != valueSize {
					t.Fatalf("%s has no previous value", e.Kv.Key)
				}
			}
			if !resp.Created {
				messages++
			}
			if resp.Fragment {
				fragments++
			}
		}
		return messages, fragments
	}
	for _, fragment := range []bool{false, true} {
		if _, fragments := receive(&pb.WatchCreateRequest{Key: []byte("single/"), StartRevision: singly, Fragment: fragment}); fragments > 0 {
			t.Errorf("small revisions came in %d fragments", fragments)
		}
	}
	if messages, _ := receive(&pb.WatchCreateRequest{Key: []byte("together/"), StartRevision: together}, grpc.MaxCallRecvMsgSize(64<<20)); messages != 1 {
		t.Errorf("one revision came in %d messages", messages)
	}
	if messages, fragments := receive(&pb.WatchCreateRequest{Key: []byte("together/"), StartRevision: together, Fragment: true}); fragments != messages-1 {
		t.Errorf("one revision came in %d messages, of which %d are fragments", messages, fragments)
	}

	create := fmt.Sprintf(`{"create_request":{"key":%q,"range_end":%q,"start_revision":%d,"prev_kv":true}}`, b64("single/"), b64("single0"), singly)
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, m.web.URL+"/v3/watch", strings.NewReader(create))
	must(t, err)
	resp, err := http.DefaultClient.Do(req)
	must(t, err)
	defer resp.Body.Close()
	lines := bufio.NewScanner(resp.Body)
	lines.Buffer(nil, 1<<20)
	for events := 0; events < keys; events += strings.Count(lines.Text(), `"prev_kv"`) {
		if !lines.Scan() {
			t.Fatalf("the gateway, after %d events: %v", events, lines.Err())
		}
	}
}
