package loadgen

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
)

// quotaServer accepts every put, and reports its size and its quota.
type quotaServer struct {
	floor
	pb.UnimplementedMaintenanceServer
	quota int64
	used  atomic.Int64
}

func (s *quotaServer) Put(ctx context.Context, r *pb.PutRequest) (*pb.PutResponse, error) {
	s.used.Add(int64(2*len(r.Key) + len(r.Value) + versionOverhead))
	return s.floor.Put(ctx, r)
}

func (s *quotaServer) Status(context.Context, *pb.StatusRequest) (*pb.StatusResponse, error) {
	return &pb.StatusResponse{DbSizeInUse: s.used.Load(), DbSizeQuota: s.quota}, nil
}

// startWithQuota returns a server, and the options of a run that would write a megabyte to it.
func startWithQuota(t *testing.T, quota int64) (*quotaServer, Options) {
	t.Helper()
	s := &quotaServer{put: &pb.PutResponse{}, get: &pb.RangeResponse{}, quota: quota}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	pb.RegisterKVServer(server, s)
	pb.RegisterMaintenanceServer(server, s)
	go server.Serve(l)
	t.Cleanup(server.Stop)

	o := short(LoadPut, l.Addr().String())
	o.Total, o.ValueSize = 1000, 1000
	return s, o
}

func TestRepeatedRunsStayBelowTheQuota(t *testing.T) {
	t.Parallel()
	for _, rate := range []float64{0, 5000} {
		server, o := startWithQuota(t, 200_000)
		o.Rate = rate

		first := run(t, o)
		if first.Failed() || first.Series[0].Failed > 0 || !strings.Contains(first.StoppedEarly, "the store's quota") {
			t.Errorf("rate %g: got %+v, want results without failures, and the reason for stopping", rate, first)
		}

		for range 12 {
			run(t, o)
		}
		if used := server.used.Load(); used > 160_000 {
			t.Errorf("rate %g: the runs have written %d bytes, want at most 80%% of the quota", rate, used)
		}
	}
}

func TestRunStaysBelowTheQuotaOfItsPrefix(t *testing.T) {
	t.Parallel()
	server, o := startWithQuota(t, 1<<30)
	o.PrefixQuotas = func(context.Context) ([]Quota, error) {
		return []Quota{{Prefix: "other/", Limit: 1}, {Prefix: o.Prefix, Limit: 100_000, Used: 40_000}}, nil
	}

	r := run(t, o)
	if used := server.used.Load(); r.Failed() || used > 20_000 || !strings.Contains(r.StoppedEarly, `"b/"`) {
		t.Errorf("wrote %d bytes and stopped for %q, want at most 20000 because of the prefix", used, r.StoppedEarly)
	}
}

func TestKeysThatDoNotFitAreNotPrepared(t *testing.T) {
	t.Parallel()
	_, o := startWithQuota(t, 50_000)
	o.Load = LoadRange
	if _, err := Run(t.Context(), o, nil); !errors.Is(err, ErrNoRoom) {
		t.Errorf("got %v, want %v", err, ErrNoRoom)
	}
}

func TestIgnoreQuotaSendsEveryWrite(t *testing.T) {
	t.Parallel()
	_, o := startWithQuota(t, 50_000)
	o.IgnoreQuota = true
	if r := run(t, o); r.StoppedEarly != "" || r.Series[0].Count != o.Total {
		t.Errorf("got %+v, want all %d puts", r, o.Total)
	}
}
