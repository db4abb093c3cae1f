package etcdapi

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/store/watch"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// written is a stream that keeps what is written to it.
type written struct {
	grpc.ServerStream
	ctx  context.Context
	sent []*watchResponse
}

func (w *written) Context() context.Context { return w.ctx }
func (w *written) SendMsg(m any) error      { w.sent = append(w.sent, m.(*watchResponse)); return nil }

// TestProgressBesideACreation: a progress message that was received before a watch was created must not be written after the creation was
// answered. The new watch starts at a lower revision and has not sent its events yet: a client that reconnects would miss them.
func TestProgressBesideACreation(t *testing.T) {
	m := startMember(t, memberOptions{})
	who := *m.who.Load()
	stream := m.core.NewWatchStream(who, mvcc.SpaceEtcd)
	defer stream.Close()
	out := &written{ctx: t.Context()}
	s := &watchSession{a: m.api, ss: out, byID: map[int64]*clientWatch{}, byInner: map[int64]*clientWatch{}, failed: make(chan error, 1), stream: stream, who: who}
	_, err := stream.Watch(watch.Request{ID: 1 << 40, Span: storage.Span{Start: []byte("a"), End: []byte("b")}, StartRevision: 1})
	must(t, err)
	progress := func() *watch.Message {
		for {
			got, err := stream.Recv(t.Context())
			must(t, err)
			if got.Kind == watch.Progress {
				return got
			}
		}
	}
	stream.RequestProgress()
	early, created := progress(), s.nextInner
	must(t, s.create(t.Context(), &pb.WatchCreateRequest{Key: []byte("k"), StartRevision: 1}))
	must(t, s.deliver(stream, early, created, new(streamMemory)))
	if len(out.sent) != 1 || !out.sent[0].created {
		t.Fatalf("%d responses, want only that of the creation: the progress of before it speaks for the new watch", len(out.sent))
	}
	must(t, s.deliver(stream, progress(), s.nextInner, new(streamMemory))) // progress was requested again
	if len(out.sent) != 2 || out.sent[1].id != noWatchID {
		t.Errorf("the client asked for progress and is not told: %d responses", len(out.sent))
	}
}

// TestWatchSurvivesAnUnavailableMember makes a member unavailable with stale trust, when a watch is
// created or when it is reauthorized. etcd's client must resume the watch.
func TestWatchSurvivesAnUnavailableMember(t *testing.T) {
	for _, moment := range []string{"creation", "reauthorization"} {
		t.Run(moment, func(t *testing.T) {
			t.Parallel()
			var skew, attempts atomic.Int64
			who := policy.NewHolder("app", policy.Certificate{Issuer: "aa", Serial: "1"}, policy.RoleClient, true)
			m := startMember(t, memberOptions{
				core: func(o *core.Options) {
					o.StaleTrust = time.Hour
					o.Clock = func() time.Time { return time.Now().Add(time.Duration(skew.Load())) }
				},
				api: func(o *Options) {
					o.Principal = func(context.Context) policy.Principal { attempts.Add(1); return who }
				},
			})
			ctx, system := t.Context(), policy.NewSystem("test")
			var events clientv3.WatchChan
			created := make(chan struct{})
			if moment == "reauthorization" {
				must(t, m.core.ConfirmTrust(ctx))
			}
			client := m.client()
			go func() {
				defer close(created)
				events = client.Watch(ctx, "k", clientv3.WithRev(1))
			}()
			if moment == "reauthorization" {
				<-created
				skew.Store(int64(2 * time.Hour))
				must(t, m.core.Users.AuthChange(ctx, system, &state.AuthChange{Op: state.RoleAdd, Role: "r"}))
			}
			before := attempts.Load()
			testkit.Until(t, "the client retries", func() bool { return attempts.Load() > before+3 })
			must(t, m.core.ConfirmTrust(ctx))
			_, err := client.Put(ctx, "k", "v")
			must(t, err)
			<-created
			if got := <-events; len(got.Events) != 1 {
				t.Errorf("got %+v (%v), want the put", got, got.Err())
			}
		})
	}
}

// TestLargeEventsAreNotCopied checks that the transport gets the memory of a large value itself.
func TestLargeEventsAreNotCopied(t *testing.T) {
	t.Parallel()
	value := make([]byte, spliceAt)
	events := []*watch.Event{{KV: mvcc.KV{Key: []byte("k"), Value: value, Lease: 1}}}
	parts, err := encodeEvents(events, &clientWatch{prevKV: true})
	must(t, err)
	if out := marshalWatch(&watchResponse{events: parts}); len(out) != 3 || &out[1].ReadOnlyData()[0] != &value[0] {
		t.Errorf("the value is not the second of three buffers; there are %d", len(out))
	}
	if parts, err = encodeEvents(events, &clientWatch{fragment: true}); err != nil || len(parts) != 1 {
		t.Errorf("a watch that accepts fragments gets %d parts for one event: %v", len(parts), err)
	}
}

// TestManyEventsAreJoined checks that a message with many events has the usual bytes in few parts.
func TestManyEventsAreJoined(t *testing.T) {
	t.Parallel()
	var events []*watch.Event
	var want []byte
	for i := range joinedEvents + 1 {
		e := mvcc.Event{Type: mvcc.EventDelete, KV: mvcc.KV{Key: fmt.Appendf(nil, "%064d", i), ModRevision: 2}}
		if i == 1000 {
			e.Type, e.KV.Value = mvcc.EventPut, make([]byte, spliceAt)
		}
		events, want = append(events, &watch.Event{Event: e}), append(want, encodeEvent(&e, nil)...)
	}
	parts, err := encodeEvents(events, &clientWatch{})
	must(t, err)
	if got := bytes.Join(parts, nil); !bytes.Equal(got, want) || len(parts) > 10 {
		t.Errorf("got %d bytes in %d parts, want the %d bytes of the single events in at most 10", len(got), len(parts), len(want))
	}
}

// BenchmarkKubernetesUpdate updates objects of 10 KB under a watch that requests previous versions.
// The case "fragments" shows the cost of copying both values into the event.
func BenchmarkKubernetesUpdate(b *testing.B) {
	for _, name := range []string{"unwatched", "watched", "fragments"} {
		b.Run(name, func(b *testing.B) {
			m := startMember(b, memberOptions{})
			who, value, n := *m.who.Load(), make([]byte, 10_000), 0
			_, err := rand.Read(value)
			must(b, err)
			put := func() {
				n++
				_, err := m.core.Put(b.Context(), who, &state.Put{Space: mvcc.SpaceEtcd, Key: fmt.Appendf(nil, "pods/%04d", n%2000), Value: value})
				must(b, err)
			}
			for range 2000 {
				put()
			}
			stream := m.core.NewWatchStream(who, mvcc.SpaceEtcd)
			defer stream.Close()
			if name != "unwatched" {
				_, err = stream.Watch(watch.Request{Span: storage.Span{Start: []byte("pods/"), End: []byte("pods0")}, PrevKV: true})
				must(b, err)
			}
			w := &clientWatch{prevKV: true, fragment: name == "fragments"}
			b.ReportAllocs()
			for b.Loop() {
				if put(); name == "unwatched" {
					continue
				}
				msg, err := stream.Recv(b.Context())
				must(b, err)
				parts, err := encodeEvents(msg.Events, w)
				must(b, err)
				marshalWatch(&watchResponse{events: parts}).Free()
			}
		})
	}
}
