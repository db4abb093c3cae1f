package etcdapi

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

// TestLearner: a learner answers serializable reads and its status, and refuses everything else with etcd's error. As in etcd, it is healthy
// but not ready.
func TestLearner(t *testing.T) {
	t.Parallel()
	m := startMember(t, memberOptions{})
	m.log.learner.Store(true)
	m.log.tick(time.Now())
	conn, err := grpc.NewClient(m.addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	must(t, err)
	defer conn.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	kv, maintenance, cluster := pb.NewKVClient(conn), pb.NewMaintenanceClient(conn), pb.NewClusterClient(conn)
	for name, call := range map[string]func() error{
		"a linearizable read": func() error { _, err := kv.Range(ctx, &pb.RangeRequest{Key: []byte("k")}); return err },
		"a write":             func() error { _, err := kv.Put(ctx, &pb.PutRequest{Key: []byte("k")}); return err },
		"a serializable transaction": func() error {
			_, err := kv.Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte("k"), Serializable: true}}}}})
			return err
		},
		"the members": func() error { _, err := cluster.MemberList(ctx, &pb.MemberListRequest{}); return err },
		"a hash":      func() error { _, err := maintenance.HashKV(ctx, &pb.HashKVRequest{}); return err },
		"the alarms":  func() error { _, err := maintenance.Alarm(ctx, &pb.AlarmRequest{}); return err },
		"leases":      func() error { _, err := pb.NewLeaseClient(conn).LeaseLeases(ctx, &pb.LeaseLeasesRequest{}); return err },
		"the status of users": func() error {
			_, err := pb.NewAuthClient(conn).AuthStatus(ctx, &pb.AuthStatusRequest{})
			return err
		},
		"a watch": func() error {
			w, err := pb.NewWatchClient(conn).Watch(ctx)
			if err == nil {
				_, err = w.Recv()
			}
			return err
		},
	} {
		if err := call(); status.Convert(err).Message() != "etcdserver: rpc not supported for learner" || status.Code(err) != codes.FailedPrecondition {
			t.Errorf("%s: %v", name, err)
		}
	}
	if _, err := kv.Range(ctx, &pb.RangeRequest{Key: []byte("k"), Serializable: true}); err != nil {
		t.Errorf("a serializable read: %v", err)
	}
	if st, err := maintenance.Status(ctx, &pb.StatusRequest{}); err != nil || !st.IsLearner {
		t.Errorf("status: %v %v", st, err)
	}
	if code, body := m.get("/health"); code != 200 {
		t.Errorf("/health: %d %s", code, body)
	}
	if code, body := m.get("/readyz"); code != 503 || !strings.Contains(body, "[-]non_learner failed: not supported for learner") || !strings.Contains(body, "[+]linearizable_read ok") {
		t.Errorf("/readyz: %d %s", code, body)
	}
}

// TestBeforeOpening: calls wait until the member serves; health checks do not, and say so.
func TestBeforeOpening(t *testing.T) {
	t.Parallel()
	opened := make(chan struct{})
	m := startMember(t, memberOptions{api: func(o *Options) { o.Opened = opened }})
	for path, want := range map[string]string{
		"/livez": "ok\n", "/health?serializable=true": `"health":"true"`, "/health": "the member is not ready to serve", "/readyz": "[-]linearizable_read failed: etcdserver: the member is not ready to serve",
	} {
		if _, body := m.get(path); !strings.Contains(body, want) {
			t.Errorf("%s: %s", path, body)
		}
	}
	conn, err := grpc.NewClient(m.addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	must(t, err)
	defer conn.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if _, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("k")}); !errors.Is(rpctypes.Error(err), context.DeadlineExceeded) && !strings.Contains(err.Error(), "DeadlineExceeded") {
		t.Errorf("a call before: %v", err)
	}
	done := make(chan error, 1)
	go func() {
		_, err := pb.NewKVClient(conn).Put(t.Context(), &pb.PutRequest{Key: []byte("k")})
		done <- err
	}()
	close(opened)
	must(t, <-done)
	if code, body := m.get("/health"); code != 200 {
		t.Errorf("/health: %d %s", code, body)
	}
}

// TestHealthWithoutAnswer: without a leader the checks that need one fail at once.
func TestHealthWithoutAnswer(t *testing.T) {
	t.Parallel()
	m := startMember(t, memberOptions{})
	m.log.loseLeader()
	begin := time.Now()
	if code, body := m.get("/readyz"); code != 503 || !strings.Contains(body, "[-]linearizable_read failed: etcdserver: no leader") {
		t.Errorf("/readyz: %d %s", code, body)
	}
	if took := time.Since(begin); took > healthTimeout {
		t.Errorf("it took %s", took)
	}
}
