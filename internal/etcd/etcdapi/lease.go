package etcdapi

import (
	"context"
	"errors"
	"io"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// leaseServer implements etcd's Lease service.
type leaseServer struct {
	*API
	pb.UnsafeLeaseServer
}

func (s leaseServer) LeaseGrant(ctx context.Context, r *pb.LeaseGrantRequest) (*pb.LeaseGrantResponse, error) {
	who, err := s.identify(ctx)
	if err != nil {
		return nil, err
	}
	id, ttl, err := s.core.Leases.LeaseGrant(ctx, who, r.ID, r.TTL)
	if err != nil {
		return nil, err
	}
	return &pb.LeaseGrantResponse{Header: s.header().proto(), ID: id, TTL: ttl}, nil
}

func (s leaseServer) LeaseRevoke(ctx context.Context, r *pb.LeaseRevokeRequest) (*pb.LeaseRevokeResponse, error) {
	who, err := s.identify(ctx)
	if err != nil {
		return nil, err
	}
	revision, err := s.core.Leases.LeaseRevoke(ctx, who, r.ID)
	if err != nil {
		return nil, err
	}
	return &pb.LeaseRevokeResponse{Header: s.headerAt(revision).proto()}, nil
}

// LeaseKeepAlive renews each lease whose ID the client sends, in order, until the client closes the
// stream.
func (s leaseServer) LeaseKeepAlive(ss pb.Lease_LeaseKeepAliveServer) error {
	ctx, cancel := context.WithCancel(ss.Context())
	defer cancel()
	ended := s.receive("/etcdserverpb.Lease/LeaseKeepAlive", func() error { return s.renewals(ctx, ss) })
	select {
	case err := <-ended:
		return err
	case <-s.leaderLost(ctx):
		return rpctypes.ErrGRPCNoLeader
	case <-ctx.Done():
		return streamEnd(ctx)
	}
}

func (s leaseServer) renewals(ctx context.Context, ss pb.Lease_LeaseKeepAliveServer) error {
	for {
		r, err := ss.Recv()
		if err != nil {
			if errors.Is(err, io.EOF) {
				return nil
			}
			return err
		}
		who, err := s.identify(ctx)
		if err != nil {
			return err
		}
		// Create the header before the renewal, because the lease may no longer exist at a later
		// revision.
		h := s.header()
		ttl, err := s.core.Leases.LeaseRenew(ctx, who, r.ID)
		if errors.Is(err, mvcc.ErrLeaseNotFound) {
			ttl, err = 0, nil
		}
		if err != nil {
			return s.leaderless(err)
		}
		if err := ss.Send(&pb.LeaseKeepAliveResponse{Header: h.proto(), ID: r.ID, TTL: ttl}); err != nil {
			return err
		}
	}
}

// leaderless converts the error of a call that only the leader can serve. If the call timed out
// because there is no leader, it returns etcd's "no leader" error.
func (s leaseServer) leaderless(err error) error {
	if _, lost := s.core.NoLeaderSince(); lost && errors.Is(err, core.ErrTimeout) {
		return core.ErrNoLeader
	}
	return err
}

func (s leaseServer) LeaseTimeToLive(ctx context.Context, r *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error) {
	who, err := s.identify(ctx)
	if err != nil {
		return nil, err
	}
	info, err := s.core.Leases.LeaseInfo(ctx, who, r.ID, r.Keys)
	if errors.Is(err, mvcc.ErrLeaseNotFound) {
		info, err = core.LeaseInfo{TTL: -1}, nil
	}
	if err != nil {
		return nil, s.leaderless(err)
	}
	resp := &pb.LeaseTimeToLiveResponse{Header: s.header().proto(), ID: r.ID, TTL: info.TTL}
	if info.TTL >= 0 {
		resp.GrantedTTL, resp.Keys = info.Granted, info.Keys
	}
	return resp, nil
}

func (s leaseServer) LeaseLeases(ctx context.Context, _ *pb.LeaseLeasesRequest) (*pb.LeaseLeasesResponse, error) {
	who, err := s.identify(ctx)
	if err != nil {
		return nil, err
	}
	ids, err := s.core.Leases.Leases(ctx, who)
	if err != nil {
		return nil, err
	}
	resp := &pb.LeaseLeasesResponse{Header: s.header().proto(), Leases: make([]*pb.LeaseStatus, len(ids))}
	for i, id := range ids {
		resp.Leases[i] = &pb.LeaseStatus{ID: id}
	}
	return resp, nil
}
