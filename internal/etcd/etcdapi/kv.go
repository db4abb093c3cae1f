package etcdapi

import (
	"context"

	"google.golang.org/grpc"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"holdfast.dev/holdfast/internal/base/budget"
	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/security/usage"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

const kvService = "etcdserverpb.KV"

// kvServiceDesc describes the KV service with handlers that take and return the messages of the
// hand-written codec.
func (a *API) kvServiceDesc() *grpc.ServiceDesc {
	return &grpc.ServiceDesc{
		ServiceName: kvService,
		HandlerType: (*any)(nil),
		Metadata:    pb.KV_ServiceDesc.Metadata,
		Methods: []grpc.MethodDesc{
			unary(a, kvService, "Range", (*API).rangeKV),
			unary(a, kvService, "Put", (*API).put),
			unary(a, kvService, "DeleteRange", (*API).deleteRange),
			unary(a, kvService, "Txn", (*API).txn),
			unary(a, kvService, "Compact", (*API).compact),
		},
		Streams: []grpc.StreamDesc{{
			StreamName: "RangeStream", ServerStreams: true,
			Handler: func(_ any, ss grpc.ServerStream) error { return a.rangeStream(ss) },
		}},
	}
}

// unary returns a gRPC method that calls fn with a request of type *T.
func unary[T, R any](a *API, service, name string, fn func(*API, context.Context, *T) (R, error)) grpc.MethodDesc {
	full := "/" + service + "/" + name
	h := func(ctx context.Context, req any) (any, error) { return fn(a, ctx, req.(*T)) }
	return grpc.MethodDesc{
		MethodName: name,
		Handler: func(_ any, ctx context.Context, decode func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
			var call struct { // one allocation for both
				req     T
				counted usage.Request
			}
			if err := decode(&call.req); err != nil {
				return nil, err
			}
			return a.serve(ctx, &call.counted, a.methods[full], &call.req, h)
		},
	}
}

func (a *API) rangeKV(ctx context.Context, c *rangeCall) (wireMessage, error) {
	if err := c.check(); err != nil {
		return nil, err
	}
	who, err := a.identify(ctx)
	if err != nil {
		return nil, err
	}
	req := core.RangeRequest{Space: mvcc.SpaceEtcd, Query: c.query(), Serializable: c.serializable}
	if !req.Query.Span.SingleKey() {
		var work *turns.Work
		ctx, work = a.working(ctx, who)
		defer work.End()
	}
	return a.wholeRange(ctx, who, req)
}

// working returns a context in which all reads of a call, and the encoding of their results, share one
// turn. The caller must end the returned work, which is nil if ctx already has a work.
func (a *API) working(ctx context.Context, who policy.Principal) (context.Context, *turns.Work) {
	if work := turns.From(ctx); work != nil {
		work.Meter = usage.From(ctx) // the gateway begins its work before the call
		return ctx, nil
	}
	work := a.core.Callers.BeginWork(ctx, who)
	return turns.With(ctx, work), work
}

// rangeStream sends a range in chunks. Only the last chunk carries the header and the count and
// more fields.
func (a *API) rangeStream(ss grpc.ServerStream) error {
	var c rangeCall
	if err := ss.RecvMsg(&c); err != nil {
		return err
	}
	if err := c.checkStream(); err != nil {
		return err
	}
	ctx := ss.Context()
	who, err := a.identify(ctx)
	if err != nil {
		return err
	}
	req := core.RangeRequest{Space: mvcc.SpaceEtcd, Query: c.query(), Serializable: c.serializable}
	ctx, work := a.working(ctx, who)
	defer work.End()
	memory := &streamMemory{a: a, ctx: ctx}
	defer memory.Release()
	send := func(page mvcc.Page, last bool) error {
		if size := encodedSize(page.KVs); size > budget.SmallBytes && !memory.Reserve(size, func() {}) {
			work.Pause()
			return core.ReadAgain(memory.await)
		}
		work.Yield()
		m := &rangeStreamResponse{rangeResponse{noHeader: !last, kvs: page.KVs}}
		if last {
			m.header, m.more, m.count = a.headerAt(page.Revision), page.More, page.Count
		}
		return memory.send(ss, m)
	}
	if req.Query.Target != mvcc.SortByKey {
		// The request has a sort target but no sort order. etcd sorts each chunk separately,
		// whereas Holdfast sends the sorted range as a single chunk.
		m, err := a.sorted(ctx, who, req, func(page mvcc.Page) wireMessage {
			return &rangeStreamResponse{rangeResponse{header: a.headerAt(page.Revision), kvs: page.KVs, more: page.More, count: page.Count}}
		})
		if err != nil {
			return err
		}
		work.End()
		return ss.SendMsg(m)
	}
	return a.core.RangeStream(ctx, who, req, int64(min(a.o.MaxRequestBytes, DefaultMaxRequestBytes)), send)
}

// checkRequestSize returns an error if a request exceeds the maximum size of a Raft log entry.
func (a *API) checkRequestSize(size int) error {
	if size > a.o.MaxRequestBytes {
		return rpctypes.ErrGRPCRequestTooLarge
	}
	return nil
}

func (a *API) put(ctx context.Context, c *putCall) (wireMessage, error) {
	if err := c.check(); err != nil {
		return nil, err
	}
	who, err := a.identify(ctx)
	if err != nil {
		return nil, err
	}
	if err := a.checkRequestSize(c.size); err != nil {
		return nil, err
	}
	res, err := a.core.Put(ctx, who, c.putRequest.put())
	if err != nil {
		return nil, err
	}
	c.message.release()
	return a.encoded(ctx, nil, &putResponse{header: a.headerAt(res.Revision), prev: res.Prev})
}

func (a *API) deleteRange(ctx context.Context, c *deleteCall) (wireMessage, error) {
	if err := c.check(); err != nil {
		return nil, err
	}
	who, err := a.identify(ctx)
	if err != nil {
		return nil, err
	}
	if err := a.checkRequestSize(c.size); err != nil {
		return nil, err
	}
	d := c.deleteRequest.delete()
	l, err := a.reserveTxn(ctx, who, &state.Txn{Space: d.Space, Success: []state.Op{{Delete: d}}})
	if err != nil {
		return nil, err
	}
	res, err := a.core.Delete(ctx, who, d)
	if err != nil {
		return nil, l.abort(err)
	}
	return a.encoded(ctx, l, &deleteResponse{header: a.headerAt(res.Revision), deleted: res.Deleted, prev: res.Prev})
}

func (a *API) txn(ctx context.Context, c *txnCall) (wireMessage, error) {
	if err := c.check(a.o.MaxTxnOps); err != nil {
		return nil, err
	}
	for _, ops := range [2][]requestOp{c.success, c.failure} {
		if err := checkOverlap(ops); err != nil {
			return nil, err
		}
	}
	who, err := a.identify(ctx)
	if err != nil {
		return nil, err
	}
	if err := a.checkRequestSize(c.size); err != nil {
		return nil, err
	}
	t, serializable := c.txnRequest.txn()
	if c.writes = !t.ReadOnly(); !c.writes {
		var work *turns.Work
		ctx, work = a.working(ctx, who)
		defer work.End()
	}
	l, err := a.reserveTxn(ctx, who, t)
	if err != nil {
		return nil, err
	}
	res, err := a.core.Txn(ctx, who, t, serializable)
	if err != nil {
		return nil, l.abort(err)
	}
	if c.writes {
		defer c.message.release()
	}
	return a.encoded(ctx, l, newTxnResponse(a.headerAt(res.Revision), res))
}

func (a *API) compact(ctx context.Context, r *pb.CompactionRequest) (*pb.CompactionResponse, error) {
	who, err := a.identify(ctx)
	if err != nil {
		return nil, err
	}
	rev, err := a.core.Janitor.Compact(ctx, who, &state.Compact{Space: mvcc.SpaceEtcd, Revision: r.Revision}, r.Physical)
	if err != nil {
		return nil, err
	}
	return &pb.CompactionResponse{Header: a.headerAt(rev).proto()}, nil
}

// proto returns h as a protobuf message, for responses without a hand-written encoding.
func (h header) proto() *pb.ResponseHeader {
	return &pb.ResponseHeader{ClusterId: h.cluster, MemberId: h.member, Revision: h.revision, RaftTerm: h.term}
}
