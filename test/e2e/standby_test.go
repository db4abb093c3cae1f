package e2e

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/record"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// TestFailoverLosesNoWrite: a standby that is killed on the way takes over under load. Nothing that was acknowledged is lost, revisions and
// leases go on, a watch goes on where it was, and the former cluster accepts nothing.
func TestFailoverLosesNoWrite(t *testing.T) {
	t.Parallel()
	var pauses []float64
	for i := range sample.Pick(1, 20) {
		t.Run(strconv.Itoa(i), func(t *testing.T) { pauses = append(pauses, takeOver(t).Seconds()) })
	}
	if t.Failed() {
		return
	}
	slices.Sort(pauses)
	p50, most := pauses[len(pauses)/2], pauses[len(pauses)-1]
	record.Figure(t, "failover", "No write was lost in %s. Writes were unavailable for %.1f s (p50; maximum %.1f s).", record.Count(len(pauses), "failover"), p50, most)
}

// takeOver returns how long nobody could write.
func takeOver(t *testing.T) time.Duration {
	t.Helper()
	s := fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 1))
	cl := s.Dial(0)
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	lease, err := cl.Grant(ctx, 600)
	testkit.Check(t, err)
	_, err = cl.Put(ctx, "leased", "v", clientv3.WithLease(lease.ID))
	testkit.Check(t, err)
	b := fixture.StartStandby(t, s)

	acked, last, ended := 0, time.Time{}, make(chan error, 1)
	go func() {
		for {
			if _, err := cl.Put(ctx, "n", strconv.Itoa(acked+1)); err != nil {
				ended <- err
				return
			}
			acked, last = acked+1, time.Now()
		}
	}()
	b.Kill()
	b.Start()
	code := s.Path("code")
	testkit.Check(t, os.WriteFile(code, []byte("nonsense"), 0o600))
	if out, err := b.Run("standby", "promote", "--data-dir", b.DataDir, "--code-file", code); err == nil {
		t.Fatalf("a wrong recovery code is accepted:\n%s", out)
	}
	s.Must("ctl", "put", "writable", "still")
	out, err := b.Run("standby", "promote", "--data-dir", b.DataDir)
	if err != nil || !strings.Contains(out, "nothing was lost") {
		t.Fatalf("take-over: %v\n%s\n%s", err, out, b.Log.Tail())
	}
	if out, err := b.Run("standby", "promote", "--data-dir", b.DataDir); err == nil || !strings.Contains(out, "belongs to a member") {
		t.Errorf("a second failover: want a refusal, got %v\n%s", err, out)
	}
	if err := <-ended; !strings.Contains(err.Error(), "read-only") {
		t.Errorf("writing to the previous cluster: got %v, want a read-only error", err)
	}
	if _, err := cl.KeepAliveOnce(ctx, lease.ID); err == nil {
		t.Error("the former cluster still renews leases: two clients could hold one lock")
	}
	former, err := cl.Get(ctx, "n")
	testkit.Check(t, err)
	b.AwaitLog(clustertest.ReadyLine)

	next := s.Connect(s.Config([]string{b.URL(clustertest.Client)}))
	_, err = next.Put(ctx, "first", "")
	testkit.Check(t, err)
	pause := time.Since(last)
	now, err := next.Get(ctx, "n")
	testkit.Check(t, err)
	if len(now.Kvs) != 1 || string(now.Kvs[0].Value) != strconv.Itoa(acked) || now.Kvs[0].Version != int64(acked) || now.Kvs[0].ModRevision != former.Kvs[0].ModRevision {
		t.Errorf("%d writes were acknowledged; there is %+v, formerly %+v", acked, now.Kvs, former.Kvs)
	}
	ttl, err := next.TimeToLive(ctx, lease.ID, clientv3.WithAttachedKeys())
	if err != nil || ttl.TTL < 500 || len(ttl.Keys) != 1 {
		t.Errorf("the lease: got %+v (%v), want a TTL of at least 500 and one key", ttl, err)
	}
	watch := next.Watch(ctx, "n", clientv3.WithRev(former.Kvs[0].ModRevision))
	put, err := next.Put(ctx, "n", "after")
	testkit.Check(t, err)
	if put.Header.Revision != former.Header.Revision+2 {
		t.Errorf("got revision %d, want %d + 2", put.Header.Revision, former.Header.Revision)
	}
	for seen := 0; seen < 2; {
		w := <-watch
		if w.Err() != nil {
			t.Fatalf("a watch from before: %v", w.Err())
		}
		seen += len(w.Events)
	}

	// The unit keeps its command line.
	testkit.Check(t, b.Stop())
	b.Launch()
	b.AwaitLog(clustertest.ReadyLine)
	if out := s.Must("status", "--check=false"); !strings.Contains(out, "another cluster has taken over at "+b.URL(clustertest.Client)) {
		t.Errorf("want the status of the previous cluster to name its successor, got:\n%s", out)
	}
	if out, err := s.Run("read-only", "off"); err == nil || !strings.Contains(out, "is still running") {
		t.Errorf("read-only off while the successor runs: want a refusal, got %v\n%s", err, out)
	}
	s.Must("read-only", "off", "--force")
	_, err = cl.Put(ctx, "n", "again")
	testkit.Check(t, err)
	return pause
}

// TestFailoverFromLostClusterFencesItOnReturn: a standby takes over from a cluster that is gone only if that is accepted, and stops it when it comes back.
func TestFailoverFromLostClusterFencesItOnReturn(t *testing.T) {
	t.Parallel()
	s := fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 1))
	s.Must("ctl", "put", "k", "v1")
	b := fixture.StartStandby(t, s)
	testkit.Until(t, "the standby has the write", func() bool {
		var status struct{ Revision int64 }
		testkit.Check(t, json.Unmarshal([]byte(b.Must("standby", "status", "--data-dir", b.DataDir, "--output", "json")), &status))
		return status.Revision >= 2
	})
	s.Members[0].Kill()
	if out, err := b.Run("standby", "promote", "--data-dir", b.DataDir); err == nil || !strings.Contains(out, "--lost") {
		t.Fatalf("failover without --lost: want a refusal, got %v\n%s", err, out)
	}
	testkit.Check(t, b.Stop()) // it also takes over while it does not run
	if out, err := b.Run("server", "--data-dir", b.DataDir); err == nil || !strings.Contains(out, "holdfast standby run") {
		t.Errorf("a member starts on the standby's data: %v\n%s", err, out)
	}
	out, err := b.Run("standby", "promote", "--data-dir", b.DataDir, "--lost")
	if err != nil || !strings.Contains(out, "may be lost") || strings.Contains(out, "since 0001") || !strings.Contains(out, "holdfast server --data-dir") {
		t.Fatalf("take-over: %v\n%s", err, out)
	}
	b.Launch()
	b.AwaitLog(clustertest.ReadyLine)
	cl := s.Connect(s.Config([]string{b.URL(clustertest.Client)}))
	r, err := cl.Get(t.Context(), "k")
	testkit.Check(t, err)
	if len(r.Kvs) != 1 || string(r.Kvs[0].Value) != "v1" || r.Header.Revision < 1_000_000_000 {
		t.Errorf("got %+v at revision %d, want v1 at a revision of at least a billion", r.Kvs, r.Header.Revision)
	}
	if out, _ := b.Run("status", "--check"); !strings.Contains(out, "has been unreachable since the failover") {
		t.Errorf("status does not say that the former cluster may come back:\n%s", out)
	}

	testkit.Check(t, os.RemoveAll(b.Path("identity"))) // or it has expired
	s.Admin.Start()
	b.AwaitLog("the previous cluster came back and is now read-only")
	if out, err := s.Run("ctl", "put", "k", "v2"); err == nil {
		t.Errorf("the former cluster accepts a write:\n%s", out)
	}
	if out, _ := b.Run("status", "--check"); strings.Contains(out, "has been unreachable since the failover") {
		t.Errorf("status still waits for the former cluster:\n%s", out)
	}
	testkit.Check(t, s.Admin.Stop())
	if _, err := os.Stat(filepath.Join(b.DataDir, "pki", "former")); err == nil {
		t.Error("the member would ask the former cluster again")
	}
}
