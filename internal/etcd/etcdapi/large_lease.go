package etcdapi

import (
	"context"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"holdfast.dev/holdfast/internal/base/budget"
)

// leaseServiceDesc describes the Lease service. The lists of all leases and of a lease's keys can have
// any size, so they count against the memory budget.
func (a *API) leaseServiceDesc() *grpc.ServiceDesc {
	desc, leases := pb.Lease_ServiceDesc, leaseServer{API: a}
	desc.Methods = slices.Clone(desc.Methods)
	for i, m := range desc.Methods {
		switch m.MethodName {
		case "LeaseTimeToLive":
			desc.Methods[i] = unary(a, desc.ServiceName, m.MethodName, withinBudget(leases.LeaseTimeToLive))
		case "LeaseLeases":
			desc.Methods[i] = unary(a, desc.ServiceName, m.MethodName, withinBudget(leases.LeaseLeases))
		}
	}
	return &desc
}

// withinBudget returns a handler that calls read, and encodes a large response into reserved memory.
// If it has to wait for memory, it drops the response first and calls read again afterward.
func withinBudget[T any, R proto.Message](read func(context.Context, *T) (R, error)) func(*API, context.Context, *T) (any, error) {
	return func(a *API, ctx context.Context, request *T) (any, error) {
		response, err := read(ctx, request)
		if err != nil {
			return nil, err
		}
		size := int64(proto.Size(response))
		if size <= budget.SmallBytes {
			return response, nil
		}

		l := a.newLarge(ctx)
		if needed := l.expect(size); !l.share.TryGrow(needed) {
			if err := l.share.Grow(ctx, needed); err != nil {
				return nil, l.abort(err)
			}
			if response, err = read(ctx, request); err != nil {
				return nil, l.abort(err)
			}
		}

		encoded, err := proto.Marshal(response)
		if err != nil {
			return nil, l.abort(err)
		}
		for part := range slices.Chunk(encoded, largeBytes) {
			if err := l.raw(len(part), func(b []byte) []byte { return append(b, part...) }); err != nil {
				return nil, l.abort(err)
			}
		}
		return l, nil
	}
}
