package etcdapi

import (
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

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
	s.core.Holders.NoteLease(ctx, id)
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
