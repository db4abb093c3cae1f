package loadgen

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"holdfast.dev/holdfast/internal/base/limits"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/base/wait"
)

// A run may use half of the room below 80% of each quota. Repeated runs therefore never reach the level
// at which monitoring warns. The other half is left for other clients, and for etcd's pages, which can
// take twice the size of their contents.

// ErrNoRoom means that a write was not sent, because it would come too close to a quota.
var ErrNoRoom = errors.New("the benchmark would come too close to a quota")

// RoomHint explains how to get room for a run.
const RoomHint = "write less, raise the quota, or compact the history with `holdfast ctl compact REVISION`. On a test cluster, add --ignore-quota"

const (
	// versionOverhead is what Holdfast counts for a version, besides its value and twice its key.
	versionOverhead = 64
	// sizePeriod is the interval at which a run reads the store's size, which other clients also raise.
	sizePeriod = 250 * time.Millisecond
)

// Quota is a limit on the size of the keys with a prefix, including their history.
type Quota struct {
	Prefix      string
	Limit, Used int64
}

// ceiling returns the size that no run exceeds.
func (q Quota) ceiling() int64 { return q.Limit - q.Limit/5 }

// room is what a run may still write.
type room struct {
	left     atomic.Int64 // bytes
	reserved atomic.Int64 // the part of left that the current phase must not use
	ended    atomic.Bool  // the current phase has run out of room

	tightest string // describes the quota that limits the run
	store    Quota  // Limit is 0 if the store's size cannot be followed
}

// measureRoom finds out how much the run may write, and returns notes on what it cannot tell.
func (s *session) measureRoom(ctx context.Context) (notes []string) {
	r := s.room
	r.left.Store(math.MaxInt64 / 2)
	r.tightest = "a quota that the server does not report"
	if s.IgnoreQuota {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, max(s.Timeout, firstResponseTimeout))
	defer cancel()

	store, err := s.storeQuota(ctx)
	switch {
	case status.Code(err) == codes.Unimplemented:
		return nil // The endpoint is a proxy or a baseline without a store.
	case err != nil:
		notes = append(notes, fmt.Sprintf("the store's size is unknown, so the benchmark assumed an empty store with the default quota: %v", err))
		r.limit(Quota{Limit: limits.DefaultQuota}, "the store's assumed quota")
	case store.Limit > 0:
		r.store = store
		r.limit(store, "the store's quota")
	case store.Used <= limits.DefaultQuota: // etcd reports its quota only from version 3.6.
		r.store = Quota{Limit: limits.DefaultQuota, Used: store.Used}
		r.limit(r.store, "the store's assumed quota")
	default:
		notes = append(notes, "the server does not report its quota, and the store exceeds the default quota")
	}

	if s.PrefixQuotas == nil {
		return notes
	}
	quotas, err := s.PrefixQuotas(ctx)
	if err != nil {
		notes = append(notes, fmt.Sprintf("the quotas of prefixes are unknown: %v", err))
	}
	for _, q := range quotas {
		if strings.HasPrefix(s.prefix(), q.Prefix) || strings.HasPrefix(q.Prefix, s.prefix()) {
			r.limit(q, fmt.Sprintf("the quota of the prefix %q", q.Prefix))
		}
	}
	return notes
}

// storeQuota returns the lowest quota and the largest size that an endpoint reports. The limit is 0 if
// no endpoint reports one.
func (s *session) storeQuota(ctx context.Context) (q Quota, err error) {
	for _, cc := range s.conns[:min(len(s.conns), len(s.Endpoints))] {
		resp := new(pb.StatusResponse)
		if err := cc.Invoke(ctx, pb.Maintenance_Status_FullMethodName, &pb.StatusRequest{}, resp, s.call...); err != nil {
			return Quota{}, err
		}
		q.Used = max(q.Used, resp.DbSizeInUse)
		if resp.DbSizeQuota > 0 && (q.Limit == 0 || resp.DbSizeQuota < q.Limit) {
			q.Limit = resp.DbSizeQuota
		}
	}
	return q, nil
}

// limit lowers the room to the run's share of q.
func (r *room) limit(q Quota, name string) {
	share := max(q.ceiling()-q.Used, 0) / 2
	if share < r.left.Load() {
		r.left.Store(share)
		r.tightest = fmt.Sprintf("%s (%s of %s were in use at the start)", name, userfile.BinarySize(q.Used), userfile.BinarySize(q.Limit))
	}
}

// followStore ends the run's writes when the store nears its quota, until ctx is done.
func (s *session) followStore(ctx context.Context) {
	r := s.room
	if r.store.Limit == 0 {
		return
	}
	for range wait.Every(ctx, sizePeriod) {
		if r.left.Load() == s.roomAtStart {
			continue // A run that only reads is not disturbed.
		}
		if now, err := s.storeQuota(ctx); err == nil && now.Used > r.store.ceiling() {
			r.left.Store(math.MinInt64 / 2)
			return
		}
	}
}

// beginPhase lets the next phase use one of so many equal parts of the remaining room.
func (r *room) beginPhase(parts int64) {
	left := max(r.left.Load(), 0)
	r.reserved.Store(left - left/parts)
	r.ended.Store(false)
}

// intercept is a grpc.UnaryClientInterceptor that sends a write only if there is room for it. Every
// workload writes through it.
func (r *room) intercept(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	size := growth(req)
	if size == 0 {
		return invoke(ctx, method, req, reply, cc, opts...)
	}
	if r.left.Add(-size) < r.reserved.Load() {
		r.left.Add(size)
		r.ended.Store(true)
		return ErrNoRoom
	}

	err := invoke(ctx, method, req, reply, cc, opts...)
	if txn, ok := reply.(*pb.TxnResponse); ok && err == nil && !txn.Succeeded {
		r.left.Add(size) // No workload writes in the failure branch.
	}
	return err
}

// growth returns the most that a request adds to the store, including the later deletion of its keys.
func growth(req any) (size int64) {
	switch req := req.(type) {
	case *pb.PutRequest:
		version := int64(2*len(req.Key) + versionOverhead)
		return 2*version + int64(len(req.Value))
	case *pb.TxnRequest:
		for _, op := range req.Success {
			if put := op.GetRequestPut(); put != nil {
				size += growth(put)
			}
		}
		return size
	case *pb.LeaseGrantRequest:
		return versionOverhead
	}
	return 0
}
