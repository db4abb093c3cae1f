package loadgen

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"holdfast.dev/holdfast/internal/base/wait"
)

// resourceProfile describes the objects of one Kubernetes resource. The sources of the figures are
// listed in docs/reference/workloads.md.
type resourceProfile struct {
	objects  float64 // fraction of all objects
	requests float64 // fraction of all requests
	deletes  float64 // probability that a write to an existing object deletes it
	// Sizes are log-uniform from small to large. One object in a hundred is an outlier, whose size
	// is log-uniform from large to largest.
	small, large, largest float64
}

func resourceProfiles() []resourceProfile {
	return []resourceProfile{
		{0.05, 0.45, 0, 400, 600, 600},              // Leases
		{0.25, 0.15, 0.9, 500, 1000, 2000},          // Events
		{0.50, 0.30, 0.2, 4000, 20_000, 70_000},     // Pods
		{0.05, 0.05, 0, 6000, 20_000, 40_000},       // Nodes
		{0.15, 0.05, 0.1, 1000, 16_000, 1000 << 10}, // ConfigMaps and Secrets
	}
}

// The fractions of requests that read a page of a list or a single object. The rest are writes.
const pageShare, getShare = 0.005, 0.1

// Series indexes for kubernetesLoad. Index 1 is seriesDelivery.
const (
	seriesUpdate = 0
	seriesCreate = iota + 1
	seriesDelete
	seriesGet
	seriesList
	seriesProgress
	seriesCompaction
)

// resource holds the objects of one resource.
type resource struct {
	resourceProfile
	index int
	keys  keySpace
	// revisions holds the last known mod revision of each object, or 0 for a deleted object. Like
	// the API server's watch cache, it can be stale, which causes a conflict and a retry.
	revisions []atomic.Int64
	list      listLoad
}

// size returns the size of object n. The size does not depend on the seed, so that all runs store
// the same amount of data.
func (r *resource) size(n int) int {
	source := rand.NewPCG(uint64(r.index), uint64(n))
	low, high := r.small, r.large
	if source.Uint64()%100 == 0 {
		low, high = r.large, r.largest
	}
	return int(low * math.Pow(high/low, float64(source.Uint64()>>11)/(1<<53)))
}

// kubernetesLoad sends the requests that a Kubernetes API server sends to its store.
type kubernetesLoad struct {
	s         *session
	resources []*resource
	watch     watchLoad // one stream, watcher and group per resource
	stop      context.CancelFunc
	periodic  sync.WaitGroup
}

func (l *kubernetesLoad) kinds() []kind {
	return []kind{
		seriesUpdate: {name: "update", request: true}, seriesDelivery: {name: "delivery"},
		seriesCreate: {name: "create", request: true}, seriesDelete: {name: "delete", request: true},
		seriesGet: {name: "get", request: true}, seriesList: {name: "page", request: true},
		seriesProgress: {name: "progress"}, seriesCompaction: {name: "compaction"},
	}
}

func (l *kubernetesLoad) prepare(ctx context.Context) (string, error) {
	s := l.s
	l.watch.s, l.watch.apiServer = s, true
	objects := 0
	for i, profile := range resourceProfiles() {
		keys := keySpace{string(l.watch.groupPrefix(i))}
		r := &resource{resourceProfile: profile, index: i, keys: keys, list: listLoad{s: s, keys: keys, skipCount: true},
			revisions: make([]atomic.Int64, max(1, int(profile.objects*float64(s.Keys))))}
		if err := l.create(ctx, r); err != nil {
			return "", err
		}
		l.resources, objects = append(l.resources, r), objects+len(r.revisions)
	}
	n := len(l.resources)
	var revision int64
	for i := range n {
		// After a linearizable read, a watch on the same member does not see the initial objects.
		var err error
		if revision, err = l.revision(ctx, s.conn(i)); err != nil {
			return "", err
		}
	}
	if err := l.watch.start(ctx, n, n, n); err != nil {
		return "", err
	}
	ctx, l.stop = context.WithCancel(ctx)
	l.periodic.Go(func() {
		for range wait.Every(ctx, s.ProgressInterval) {
			l.watch.requestProgress()
		}
	})
	if s.Compact {
		l.periodic.Go(func() {
			for range wait.Every(ctx, s.CompactInterval) {
				revision = l.compact(ctx, revision)
			}
		})
	}
	return fmt.Sprintf("%d objects of %d resources under %q", objects, n, s.prefix()), nil
}

// create writes the initial objects of a resource.
func (l *kubernetesLoad) create(ctx context.Context, r *resource) error {
	s := l.s
	return eachBatch(ctx, len(r.revisions), 1, func(ctx context.Context, n, _ int) error {
		req, resp := &pb.PutRequest{Key: r.keys.key(n), Value: make([]byte, r.size(n))}, &pb.PutResponse{}
		fill(req.Value, s.random(-1-n*len(resourceProfiles())-r.index))
		ctx, cancel := context.WithTimeout(ctx, max(s.Timeout, firstResponseTimeout))
		defer cancel()
		err := s.conn(n).Invoke(ctx, pb.KV_Put_FullMethodName, req, resp, s.call...)
		r.revisions[n].Store(resp.GetHeader().GetRevision())
		return err
	})
}

// revision returns the current revision of the store.
func (l *kubernetesLoad) revision(ctx context.Context, cc *grpc.ClientConn) (int64, error) {
	ctx, cancel := context.WithTimeout(ctx, max(l.s.Timeout, firstResponseTimeout))
	defer cancel()
	resp := &pb.RangeResponse{}
	err := cc.Invoke(ctx, pb.KV_Range_FullMethodName, &pb.RangeRequest{Key: []byte(l.s.prefix())}, resp, l.s.call...)
	return resp.GetHeader().GetRevision(), err
}

// compact compacts the store up to revision, and returns the revision for the next compaction. Like
// the API server, the workload therefore keeps the history of at least one interval.
func (l *kubernetesLoad) compact(ctx context.Context, revision int64) (next int64) {
	next, err := l.revision(ctx, l.s.conn(0))
	begin := time.Now()
	if err == nil {
		l.watch.compacted.Store(revision)
		limit, cancel := context.WithTimeout(ctx, max(l.s.Timeout, firstResponseTimeout))
		defer cancel()
		err = l.s.conn(0).Invoke(limit, pb.KV_Compact_FullMethodName, &pb.CompactionRequest{Revision: revision}, &pb.CompactionResponse{}, l.s.call...)
	}
	// If the revision is already compacted, this request did no work that could be measured.
	if ctx.Err() == nil && !isCompacted(err) {
		l.s.rec.get().record(seriesCompaction, 0, time.Since(begin), err)
	}
	return max(next, revision)
}

func isCompacted(err error) bool { return errors.Is(err, rpctypes.ErrGRPCCompacted) }

// apiClient is the state of one client of kubernetesLoad.
type apiClient struct {
	*kubernetesLoad
	index  int
	cc     *grpc.ClientConn
	random *rand.Rand
	value  []byte
}

func (l *kubernetesLoad) worker(i int) (worker, error) {
	c := &apiClient{kubernetesLoad: l, index: i, cc: l.s.conn(i), random: l.s.random(i)}
	return func(ctx context.Context) (int, error) {
		r := c.pick()
		n := c.random.IntN(len(r.revisions))
		switch p := c.random.Float64(); {
		case p < pageShare:
			return seriesList, c.page(ctx, r)
		case p < pageShare+getShare:
			return seriesGet, c.get(ctx, r, n)
		}
		return c.write(ctx, r, n)
	}, nil
}

// pick returns the resource of the next request.
func (c *apiClient) pick() *resource {
	p := c.random.Float64()
	for _, r := range c.resources {
		if p -= r.requests; p < 0 {
			return r
		}
	}
	return c.resources[0]
}

// page reads the next page of a list. If the list's revision was compacted, the list starts again.
func (c *apiClient) page(ctx context.Context, r *resource) error {
	for {
		if _, err := r.list.step(ctx, c.cc); !isCompacted(err) {
			return err
		}
		c.s.rec.get().retry(seriesList, c.index, 1)
	}
}

func (c *apiClient) get(ctx context.Context, r *resource, n int) error {
	resp := &pb.RangeResponse{}
	if err := c.cc.Invoke(ctx, pb.KV_Range_FullMethodName, &pb.RangeRequest{Key: r.keys.key(n)}, resp, c.s.call...); err != nil {
		return err
	}
	if len(resp.Kvs) == 0 && r.deletes == 0 || len(resp.Kvs) > 0 && len(resp.Kvs[0].Value) != r.size(n) {
		return incorrectResponse("a written key is missing or its value has the wrong size")
	}
	return nil
}

// write creates object n if it does not exist, and otherwise updates or deletes it. After a
// conflict, write tries again with the revision that the transaction returned.
func (c *apiClient) write(ctx context.Context, r *resource, n int) (int, error) {
	key, size, remove := r.keys.key(n), r.size(n), c.random.Float64() < r.deletes
	if cap(c.value) < size {
		c.value = make([]byte, size)
	}
	value, writes := c.value[:size], &c.watch.groups[r.index]
	fill(value, c.random)
	for known := r.revisions[n].Load(); ; {
		binary.LittleEndian.PutUint64(value, uint64(time.Since(c.s.origin)))
		kind, op := seriesUpdate, putOp(key, value, 0)
		if known == 0 {
			kind = seriesCreate
		} else if remove {
			kind, op = seriesDelete, &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: key}}}
		}
		unchanged := &pb.Compare{Key: key, Target: pb.Compare_MOD, Result: pb.Compare_EQUAL, TargetUnion: &pb.Compare_ModRevision{ModRevision: known}}
		req, resp := &pb.TxnRequest{Compare: []*pb.Compare{unchanged}, Success: []*pb.RequestOp{op}, Failure: []*pb.RequestOp{getOp(key)}}, &pb.TxnResponse{}
		if err := c.cc.Invoke(ctx, pb.KV_Txn_FullMethodName, req, resp, c.s.call...); err != nil {
			return kind, err
		}
		if resp.Succeeded {
			writes.acked.Add(1)
			if kind == seriesDelete {
				r.revisions[n].Store(0)
			} else {
				r.revisions[n].Store(resp.GetHeader().GetRevision())
				c.s.rec.get().wrote(kind, c.index, len(key)+size)
			}
			return kind, nil
		}
		if len(resp.Responses) != 1 || resp.Responses[0].GetResponseRange() == nil {
			return kind, incorrectResponse("a failed transaction did not return the current value")
		}
		var current int64
		if kvs := resp.Responses[0].GetResponseRange().Kvs; len(kvs) > 0 {
			current = kvs[0].ModRevision
		}
		if current == known {
			return kind, incorrectResponse("a transaction failed although its condition was true")
		}
		known = current
		c.s.rec.get().retry(kind, c.index, 1)
	}
}

func (l *kubernetesLoad) settle(ctx context.Context) error { return l.watch.settle(ctx) }

func (l *kubernetesLoad) finish(ctx context.Context) error {
	if l.stop != nil {
		l.stop()
		l.watch.cancel() // unblocks a progress request that waits for flow control
	}
	l.periodic.Wait()
	return l.watch.finish(ctx)
}
