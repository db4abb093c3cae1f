package loadgen

import (
	"context"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

func shortKubernetes(address string) Options {
	o := short(LoadKubernetes, address)
	o.WarmUp, o.Total, o.Seed = 0, 1500, 1
	// Much shorter intervals would starve the other tests under the race detector.
	o.ProgressInterval, o.CompactInterval = 200*time.Millisecond, 200*time.Millisecond
	return o
}

func hasFailure(r *Report, part string) bool {
	return slices.ContainsFunc(r.Series, func(s Series) bool {
		return slices.ContainsFunc(s.Failures, func(f Failure) bool { return strings.Contains(f.Kind, part) })
	})
}

// The workload compacts only on request, because compaction affects the keys of other clients.
func TestKubernetesMix(t *testing.T) {
	t.Parallel()
	for _, compact := range []bool{false, true} {
		// Transactions wait for the periodic requests, so that the run cannot end before them.
		var progress, compactions atomic.Int64
		periodic := make(chan struct{})
		release := sync.OnceFunc(func() { close(periodic) })
		f := &fake{before: func(_ context.Context, name string) error {
			switch name {
			case "progress":
				progress.Add(1)
			case "compact":
				compactions.Add(1)
			case "txn":
				<-periodic
			}
			if progress.Load() > 20 && (!compact || compactions.Load() > 1) {
				release()
			}
			return nil
		}}
		o := shortKubernetes(startFake(t, f))
		o.Compact = compact
		r := run(t, o)
		for _, s := range r.Series {
			if s.Failed > 0 || s.Name != "compaction" && s.Count == 0 {
				t.Errorf("compact %v: %+v", compact, s)
			}
		}
		if got := compactions.Load(); (got > 0) != compact {
			t.Errorf("compact %v: %d compactions", compact, got)
		}
		if puts := countOf(r, "create") + countOf(r, "update"); countOf(r, "delivery") != puts || r.Series[seriesUpdate].PayloadBytes < 400*countOf(r, "update") {
			t.Errorf("compact %v: %+v", compact, r.Series)
		}
		if len(f.keys) > 0 || len(r.Notes) > 0 {
			t.Errorf("compact %v: %d keys are left; notes: %q", compact, len(f.keys), r.Notes)
		}
	}
}

func TestKubernetesDetectsAMissingPreviousValue(t *testing.T) {
	t.Parallel()
	o := shortKubernetes(startFake(t, &fake{event: func(_ int64, e []*mvccpb.Event) []*mvccpb.Event {
		return []*mvccpb.Event{{Type: e[0].Type, Kv: e[0].Kv}}
	}}))
	o.Total = 50
	if r := run(t, o); !r.Failed() || !hasFailure(r, "previous value") {
		t.Errorf("%+v", r.Series)
	}
}

func TestKubernetesRestartsACompactedList(t *testing.T) {
	t.Parallel()
	o := shortKubernetes(startFake(t, &fake{oldRevision: rpctypes.ErrGRPCCompacted}))
	o.Limit, o.Clients = 1, 1
	if s := run(t, o).Series[seriesList]; s.Failed > 0 || s.Retries == 0 {
		t.Errorf("%+v", s)
	}
}

func TestResourceProfiles(t *testing.T) {
	t.Parallel()
	var objects, requests float64
	for i, p := range resourceProfiles() {
		objects, requests = objects+p.objects, requests+p.requests
		r, outliers := &resource{resourceProfile: p, index: i}, 0
		for n := range 10_000 {
			size := float64(r.size(n))
			if size < p.small || size > p.largest {
				t.Fatalf("resource %d: object %d has %v bytes", i, n, size)
			}
			if size >= p.large {
				outliers++
			}
		}
		if outliers < 50 || outliers > 150 {
			t.Errorf("resource %d: %d of 10,000 objects are outliers", i, outliers)
		}
	}
	if math.Abs(objects-1) > 1e-9 || math.Abs(requests-1) > 1e-9 {
		t.Errorf("the shares add up to %v of the objects and %v of the requests", objects, requests)
	}
}

func TestKeysOnlyListWithoutCount(t *testing.T) {
	t.Parallel()
	o := short(LoadList, startFake(t, &fake{}))
	o.KeysOnly, o.SkipCount = true, true
	if r := run(t, o); r.Failed() || countOf(r, "page") != o.Total || len(r.Series) != 1 {
		t.Errorf("%+v", r.Series)
	}
	o.Endpoints = []string{startFake(t, &fake{answer: func(r *pb.RangeResponse) {
		for i, kv := range r.Kvs {
			r.Kvs[i] = &mvccpb.KeyValue{Key: kv.Key, Value: []byte("v")}
		}
	}})}
	o.WarmUp, o.Total = 0, 4
	if r := run(t, o); !hasFailure(r, "keys-only") {
		t.Errorf("%+v", r.Series)
	}
}
