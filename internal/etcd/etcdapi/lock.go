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
	key, lease, err := q.callerKey(ctx, r.Lease)
	if err != nil {
		return nil, err
	}
	head := q.oldest()
	res, rev, _, err := q.join(ctx, key, nil, lease, state.Op{Range: &head})
	if err != nil {
		return nil, err
	}
	if owner := res.Results[1].Range.KVs; len(owner) == 0 || owner[0].CreateRevision == rev {
		return &lockpb.LockResponse{Header: s.headerAt(res.Revision).proto(), Key: key}, nil
	}
	acquired, err := q.awaitTurn(ctx, key, rev, status.Error(codes.Unknown, "mutex: session is expired"))
	if err != nil {
		if _, left := q.leave(ctx, key, rev); left != nil {
			s.log.Warn("failed to delete the key of a canceled lock request; it will be deleted when its lease expires", "error", left)
		}
		return nil, err
	}
	return &lockpb.LockResponse{Header: s.headerAt(acquired).proto(), Key: key}, nil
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
