package etcdapi

import (
	"context"
	"net"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"holdfast.dev/holdfast/internal/server/tracing"
	"holdfast.dev/holdfast/internal/store/core"
)

// BenchmarkPut is what a put costs beside the transport and the disk: without traces, with traces of other requests, and as part of a trace.
func BenchmarkPut(b *testing.B) {
	put := func(b *testing.B, tracer *tracing.Tracer, more ...string) {
		var o memberOptions
		if tracer != nil {
			o.api, o.core = func(o *Options) { o.Tracer = tracer }, func(o *core.Options) { o.Tracer = tracer }
		}
		m := startMember(b, o)
		ctx := metadata.NewIncomingContext(context.Background(), metadata.Pairs(append(more, rpctypes.MetadataClientAPIVersionKey, "3.7",
			":authority", "127.0.0.1:2379", "content-type", "application/grpc", "user-agent", "grpc-go/1.85.0")...))
		desc, c := m.api.kvServiceDesc(), testCodec()
		wire, err := proto.Marshal(&pb.PutRequest{Key: []byte("key"), Value: make([]byte, 256)})
		must(b, err)
		data := mem.BufferSlice{mem.SliceBuffer(wire)}
		b.ReportAllocs()
		for b.Loop() {
			_, err := desc.Methods[1].Handler(m.api, ctx, func(v any) error { return c.Unmarshal(data, v) }, nil)
			must(b, err)
		}
	}
	tracer, err := tracing.New(b.Context(), tracing.Options{Address: "127.0.0.1:1", ServiceName: "s", Log: discard(), Now: time.Now, Dial: func(context.Context, string) (net.Conn, error) {
		return nil, net.ErrClosed
	}})
	must(b, err)
	b.Run("off", func(b *testing.B) { put(b, nil) })
	b.Run("others", func(b *testing.B) { put(b, tracer) })
	b.Run("traced", func(b *testing.B) {
		put(b, tracer, "traceparent", "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01")
	})
}
