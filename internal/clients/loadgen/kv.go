package loadgen

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
)

// keyLoad sends single-key puts and ranges in a configurable ratio.
type keyLoad struct {
	s      *session
	ratio  float64 // fraction of requests that are ranges
	writes bool    // whether to write the keys before the run, so that they can be read
}

// Series indexes for keyLoad. A read-only workload has only the range series, at index 0.
const seriesPut, seriesRange = 0, 1

func (l *keyLoad) kinds() []kind {
	put := kind{name: "put", request: true, payload: l.s.ValueSize + len(l.s.prefix()) + digits}
	get := kind{name: "range", request: true}
	switch {
	case l.ratio == 0:
		return []kind{put}
	case l.ratio == 1:
		return []kind{get}
	}
	return []kind{put, get}
}

func (l *keyLoad) prepare(ctx context.Context) (string, error) {
	if !l.writes {
		return "", nil
	}
	return l.s.writeKeys(ctx, l.s.Keys)
}

func (l *keyLoad) worker(i int) (worker, error) {
	r := l.s.random(i)
	put, get := l.put(i, r), l.get(i, r)
	switch {
	case l.ratio == 0:
		return func(ctx context.Context) (int, error) { return seriesPut, put(ctx) }, nil
	case l.ratio == 1:
		return func(ctx context.Context) (int, error) { return 0, get(ctx) }, nil
	}
	return func(ctx context.Context) (int, error) {
		if r.Float64() < l.ratio {
			return seriesRange, get(ctx)
		}
		return seriesPut, put(ctx)
	}, nil
}

func (l *keyLoad) put(i int, r *rand.Rand) func(context.Context) error {
	s, cc := l.s, l.s.conn(i)
	req, resp := &pb.PutRequest{Key: s.keySpace().key(0), Value: make([]byte, s.ValueSize)}, &pb.PutResponse{}
	return func(ctx context.Context) error {
		setKey(req.Key, r.IntN(s.Keys))
		fill(req.Value, r)
		return cc.Invoke(ctx, pb.KV_Put_FullMethodName, req, resp, s.call...)
	}
}

func (l *keyLoad) get(i int, r *rand.Rand) func(context.Context) error {
	s, cc := l.s, l.s.conn(i)
	req, resp := &pb.RangeRequest{Key: s.keySpace().key(0), Serializable: s.Serializable}, &pb.RangeResponse{}
	return func(ctx context.Context) error {
		setKey(req.Key, r.IntN(s.Keys))
		if err := cc.Invoke(ctx, pb.KV_Range_FullMethodName, req, resp, s.call...); err != nil {
			return err
		}
		if len(resp.Kvs) != 1 || len(resp.Kvs[0].Value) != s.ValueSize {
			return incorrectResponse("a written key is missing or its value has the wrong size")
		}
		return nil
	}
}

func (l *keyLoad) settle(context.Context) error     { return nil }
func (l *keyLoad) finish(ctx context.Context) error { return l.s.removeKeys(ctx) }

// listLoad reads all keys in pages, as Kubernetes does. The first request of a walk is a count, or
// with skipCount the first page. Each later page starts after the last key of the previous page and
// uses the revision of the first request.
//
// Clients share walks and always continue the most recently used walk. Otherwise, open-loop clients
// could start a thousand walks and finish none.
type listLoad struct {
	s         *session
	keys      keySpace
	atLeast   int // number of keys that are known to exist
	skipCount bool
	mu        sync.Mutex
	walks     []*walk // idle walks
}

// walk is one paginated pass over all keys.
type walk struct {
	req                       pb.RangeRequest
	resp                      pb.RangeResponse
	revision, counted, walked int64
	next                      []byte // start of the next page; nil before the first request
}

// Series indexes for listLoad.
const seriesPage, seriesCount = 0, 1

func (l *listLoad) kinds() []kind {
	if l.skipCount {
		return []kind{{name: "page", request: true}}
	}
	return []kind{{name: "page", request: true}, {name: "count", request: true}}
}

func (l *listLoad) prepare(ctx context.Context) (string, error) { return l.s.writeKeys(ctx, l.s.Keys) }

func (l *listLoad) worker(i int) (worker, error) {
	cc := l.s.conn(i)
	return func(ctx context.Context) (int, error) { return l.step(ctx, cc) }, nil
}

// step sends the next request of a walk.
func (l *listLoad) step(ctx context.Context, cc *grpc.ClientConn) (kind int, err error) {
	w := l.take()
	ask := func() error { return cc.Invoke(ctx, pb.KV_Range_FullMethodName, &w.req, &w.resp, l.s.call...) }
	switch {
	case w.next != nil:
		w.req.Key, w.req.CountOnly, w.req.Limit, w.req.Revision = w.next, false, int64(l.s.Limit), w.revision
		kind, err = seriesPage, l.advance(w, ask())
	case l.skipCount:
		w.req.Key, w.req.Limit, w.req.Revision = []byte(l.keys.prefix), int64(l.s.Limit), 0
		kind, err = seriesPage, l.advance(w, l.begin(w, ask()))
	default:
		w.req.Key, w.req.CountOnly, w.req.Limit, w.req.Revision = []byte(l.keys.prefix), true, 0, 0
		kind, err = seriesCount, l.begin(w, ask())
	}
	w.resp.Reset() // an idle walk must not retain a page
	l.mu.Lock()
	l.walks = append(l.walks, w)
	l.mu.Unlock()
	return kind, err
}

// take returns a walk from which to read one page. The caller must put it back.
func (l *listLoad) take() *walk {
	l.mu.Lock()
	defer l.mu.Unlock()
	if n := len(l.walks); n > 0 {
		w := l.walks[n-1]
		l.walks = l.walks[:n-1]
		return w
	}
	return &walk{req: pb.RangeRequest{RangeEnd: l.keys.end(), Serializable: l.s.Serializable, KeysOnly: l.s.KeysOnly}}
}

// begin takes the count and the revision from the first response of a walk. err is the error of
// the request.
func (l *listLoad) begin(w *walk, err error) error {
	if err != nil {
		return err
	}
	if w.resp.Count < int64(l.atLeast) {
		return incorrectResponse("the key count is lower than the number of keys written")
	}
	w.revision, w.counted, w.walked, w.next = w.resp.Header.Revision, w.resp.Count, 0, append(w.next, l.keys.prefix...)
	return nil
}

// advance checks a page and moves the walk past it. err is the error of the request.
func (l *listLoad) advance(w *walk, err error) error {
	resp := &w.resp
	switch {
	case err != nil:
	case resp.Count != w.counted-w.walked:
		err = incorrectResponse("a page's count does not match the number of remaining keys")
	case len(resp.Kvs) == 0 && (w.counted > 0 || resp.More) || len(resp.Kvs) > l.s.Limit:
		err = incorrectResponse("a page is empty or exceeds its limit")
	case l.s.KeysOnly && slices.ContainsFunc(resp.Kvs, func(kv *mvccpb.KeyValue) bool { return len(kv.Value) > 0 }):
		err = incorrectResponse("a keys-only page contains a value")
	case !resp.More && w.walked+int64(len(resp.Kvs)) != w.counted:
		err = incorrectResponse("the total number of keys in all pages does not match the count")
	}
	if err != nil || !resp.More {
		w.next = nil
		return err
	}
	w.walked += int64(len(resp.Kvs))
	w.next = append(append(w.next[:0], resp.Kvs[len(resp.Kvs)-1].Key...), 0)
	return nil
}

func (l *listLoad) settle(context.Context) error     { return nil }
func (l *listLoad) finish(ctx context.Context) error { return l.s.removeKeys(ctx) }

// casLoad updates a few keys from many clients with compare-and-swap transactions.
type casLoad struct{ s *session }

func (l *casLoad) kinds() []kind {
	return []kind{{name: "cas", request: true, payload: l.s.ValueSize + len(l.s.prefix()) + digits}}
}

func (l *casLoad) prepare(ctx context.Context) (string, error) { return l.s.writeKeys(ctx, l.s.Keys) }

func (l *casLoad) worker(i int) (worker, error) {
	s, cc, r := l.s, l.s.conn(i), l.s.random(i)
	known := map[int]int64{} // key -> the last revision that this client has seen
	key, value := s.keySpace().key(0), make([]byte, s.ValueSize)
	seen := &pb.Compare_ModRevision{}
	req := &pb.TxnRequest{Compare: []*pb.Compare{{Key: key, Target: pb.Compare_MOD, Result: pb.Compare_EQUAL, TargetUnion: seen}},
		Success: []*pb.RequestOp{putOp(key, value, 0)}, Failure: []*pb.RequestOp{getOp(key)}}
	resp := &pb.TxnResponse{}
	return func(ctx context.Context) (int, error) {
		n := r.IntN(s.Keys)
		setKey(key, n)
		fill(value, r)
		for attempt := int64(0); ; attempt++ {
			seen.ModRevision = known[n]
			if err := cc.Invoke(ctx, pb.KV_Txn_FullMethodName, req, resp, s.call...); err != nil {
				s.rec.get().retry(0, i, attempt)
				return 0, err
			}
			if resp.Succeeded {
				known[n] = resp.Header.Revision
				s.rec.get().retry(0, i, attempt)
				return 0, nil
			}
			if len(resp.Responses) != 1 || len(resp.Responses[0].GetResponseRange().GetKvs()) != 1 {
				return 0, incorrectResponse("a failed transaction did not return the current value")
			}
			now := resp.Responses[0].GetResponseRange().Kvs[0].ModRevision
			if now == seen.ModRevision {
				return 0, incorrectResponse("a transaction failed although its condition was true")
			}
			known[n] = now
		}
	}, nil
}

func (l *casLoad) settle(context.Context) error     { return nil }
func (l *casLoad) finish(ctx context.Context) error { return l.s.removeKeys(ctx) }

// load returns the workload that the options select. The options must be valid.
func (s *session) load() load {
	switch s.Load {
	case LoadPut:
		return &keyLoad{s: s}
	case LoadRange:
		return &keyLoad{s: s, ratio: 1, writes: true}
	case LoadMixed, LoadLarge:
		return &keyLoad{s: s, ratio: s.ReadRatio, writes: s.ReadRatio > 0}
	case LoadList:
		return &listLoad{s: s, keys: s.keySpace(), atLeast: s.Keys, skipCount: s.SkipCount}
	case LoadKubernetes:
		return &kubernetesLoad{s: s}
	case LoadCAS:
		return &casLoad{s: s}
	case LoadWatch:
		return &watchLoad{s: s}
	case LoadConnect:
		return &connectLoad{s: s}
	case LoadLeaseGrant:
		return &grantLoad{s: s}
	case LoadLeaseKeepAlive:
		return &keepAliveLoad{s: s}
	case LoadLeaseRevoke:
		return &revokeLoad{s: s}
	default:
		return &expireLoad{s: s}
	}
}

// describe returns a description of the load.
func (s *session) describe() string {
	reads := "linearizable"
	if s.Serializable {
		reads = "serializable"
	}
	switch s.Load {
	case LoadPut:
		return fmt.Sprintf("%d-byte puts over %d keys", s.ValueSize, s.Keys)
	case LoadRange:
		return fmt.Sprintf("%s single-key reads over %d keys with %d-byte values", reads, s.Keys, s.ValueSize)
	case LoadMixed, LoadLarge:
		return fmt.Sprintf("%.0f%% %s reads mixed with puts, %d-byte values over %d keys", s.ReadRatio*100, reads, s.ValueSize, s.Keys)
	case LoadList:
		count := ", each list preceded by a count"
		if s.SkipCount {
			count = ""
		}
		if s.KeysOnly {
			reads += " keys-only"
		}
		return fmt.Sprintf("%s lists of %d keys with %d-byte values, in pages of %d%s", reads, s.Keys, s.ValueSize, s.Limit, count)
	case LoadKubernetes:
		compaction := "without compaction"
		if s.Compact {
			compaction = fmt.Sprintf("with a compaction every %v", s.CompactInterval)
		}
		return fmt.Sprintf("the request mix of an API server with %d objects, %s", s.Keys, compaction)
	case LoadCAS:
		return fmt.Sprintf("compare-and-swap of %d-byte values over %d keys", s.ValueSize, s.Keys)
	case LoadWatch:
		return fmt.Sprintf("puts of %d bytes, each delivered to %d of %d watchers", s.ValueSize, (s.Watchers+s.Groups-1)/s.Groups, s.Watchers)
	case LoadConnect:
		return "new connections, each with a full handshake, one request and a close"
	case LoadLeaseGrant:
		return fmt.Sprintf("leases granted with a TTL of %d s", s.TTL)
	case LoadLeaseKeepAlive:
		return fmt.Sprintf("keep-alives for %d leases, one stream per client", s.Leases)
	case LoadLeaseRevoke:
		return fmt.Sprintf("%d leases revoked, each with one key", s.Leases)
	default:
		return fmt.Sprintf("%d leases, each with one key, left to expire after %d s", s.Leases, s.TTL)
	}
}
