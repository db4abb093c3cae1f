package etcdapi

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"holdfast.dev/holdfast/internal/etcd/etcdapi/lockpb"
	"holdfast.dev/holdfast/internal/store/state"
)

// lockServer implements etcd's Lock service. As in an election, the first key in the queue holds
// the lock.
type lockServer struct {
	*API
	lockpb.UnsafeLockServer
}

func (s lockServer) Lock(ctx context.Context, r *lockpb.LockRequest) (*lockpb.LockResponse, error) {
	q, err := s.queue(ctx, r.Name)
	if err != nil {
		return nil, err
	}
	head := q.oldest()
	p, err := q.join(ctx, r.Lease, nil, state.Op{Range: &head})
	if err != nil {
		return nil, err
	}
	if owner := p.result.Results[1].Range.KVs; len(owner) == 0 || owner[0].CreateRevision == p.rev {
		return &lockpb.LockResponse{Header: s.headerAt(p.result.Revision).proto(), Key: p.key}, nil
	}

	acquired, err := q.awaitTurn(ctx, p.key, p.rev, status.Error(codes.Unknown, "mutex: session is expired"))
	if err != nil {
		q.giveUp(ctx, p)
		return nil, err
	}
	return &lockpb.LockResponse{Header: s.headerAt(acquired).proto(), Key: p.key}, nil
}

func (s lockServer) Unlock(ctx context.Context, r *lockpb.UnlockRequest) (*lockpb.UnlockResponse, error) {
	c := deleteRequest{key: r.Key}
	if err := c.check(); err != nil {
		return nil, err
	}
	who, err := s.identify(ctx)
	if err != nil {
		return nil, err
	}
	res, err := s.core.Delete(ctx, who, c.delete())
	if err != nil {
		return nil, err
	}
	return &lockpb.UnlockResponse{Header: s.headerAt(res.Revision).proto()}, nil
}
