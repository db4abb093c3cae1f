package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/test/scorecard/record"
)

// standby is a `holdfast follow` beside a cluster, with a user of its own.
type standby struct {
	s        *secured
	dir      string
	endpoint string
	args     []string
	*process
}

// newStandby starts a standby of s and waits until it follows.
func newStandby(t *testing.T, s *secured) *standby {
	t.Helper()
	s.must("ca", "issue", "admin", "--name", "standby", "--out", "standby-cert")
	ports := freePorts(t, 3)
	b := &standby{s: s, dir: filepath.Join(s.dir, "standby.data"), endpoint: fmt.Sprintf("https://127.0.0.1:%d", ports[0])}
	endpoints := make([]string, len(s.client))
	for i := range endpoints {
		endpoints[i] = s.endpoint(i)
	}
	endpoints = append(endpoints, b.endpoint) // as a name that leads to the new cluster after the take-over
	at := func(file string) string { return filepath.Join(s.dir, "standby-cert", file) }
	b.args = []string{
		"follow", "--endpoints", strings.Join(endpoints, ","), "--cacert", at("ca.pem"), "--cert", at("cert.pem"), "--key", at("key.pem"),
		"--name", "elsewhere", "--data-dir", b.dir, "--advertise-host", "127.0.0.1", "--listen-client", b.endpoint,
		"--listen-peer", fmt.Sprintf("https://127.0.0.1:%d", ports[1]), "--listen-public", fmt.Sprintf("https://127.0.0.1:%d", ports[2]),
	}
	b.start(t)
	return b
}

func (b *standby) start(t *testing.T) {
	t.Helper()
	b.process = spawn(t, b.s.env(9), b.args...)
	if !b.log.wait("the standby is following the cluster", time.Minute) {
		t.Fatalf("the standby does not follow:\n%s", tail(b.log.String()))
	}
}

// run runs a command on the standby's host.
func (b *standby) run(args ...string) (string, error) {
	cmd := command(b.s.t, b.s.env(9), args...)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// status returns what `holdfast follow status` says.
func (b *standby) status(t *testing.T) (s struct {
	State    string
	Revision int64
	Covered  time.Time
}) {
	t.Helper()
	out, err := b.run("follow", "status", "--data-dir", b.dir, "--output", "json")
	if err != nil || json.Unmarshal([]byte(out), &s) != nil {
		t.Fatalf("follow status: %v\n%s", err, out)
	}
	return s
}

// TestTakeOver is row 35: a standby that is killed on the way takes over under load. Nothing that was acknowledged is lost, revisions and
// leases go on, a watch goes on where it was, and the former cluster accepts nothing.
func TestTakeOver(t *testing.T) {
	var pauses []float64
	for i := range record.Pick(1, 20) {
		t.Run(strconv.Itoa(i), func(t *testing.T) { pauses = append(pauses, takeOver(t).Seconds()) })
	}
	if t.Failed() {
		return
	}
	slices.Sort(pauses)
	p50, most := pauses[len(pauses)/2], pauses[len(pauses)-1]
	record.Row(t, 35, fmt.Sprintf("%d take-overs under load: nothing lost; %.2f s from the last write of the former cluster to the first of the new one in the middle, %.2f s at most", len(pauses), p50, most),
		map[string]float64{"pause p50 s": p50, "pause max s": most})
}

// takeOver returns how long nobody could write.
func takeOver(t *testing.T) time.Duration {
	t.Helper()
	s := newSecured(t, 1)
	cl := s.dial(t)
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	lease, err := cl.Grant(ctx, 600)
	check(t, err)
	_, err = cl.Put(ctx, "leased", "v", clientv3.WithLease(lease.ID))
	check(t, err)
	b := newStandby(t, s)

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
	b.kill()
	b.start(t)
	code := filepath.Join(s.dir, "code")
	check(t, os.WriteFile(code, []byte("nonsense"), 0o600))
	if out, err := b.run("follow", "take-over", "--data-dir", b.dir, "--code-file", code); err == nil {
		t.Fatalf("a wrong recovery code is accepted:\n%s", out)
	}
	s.must("ctl", "put", "writable", "still")
	out, err := b.run("follow", "take-over", "--data-dir", b.dir)
	if err != nil || !strings.Contains(out, "nothing was lost") {
		t.Fatalf("take-over: %v\n%s\n%s", err, out, tail(b.log.String()))
	}
	if out, err := b.run("follow", "take-over", "--data-dir", b.dir); err == nil || !strings.Contains(out, "belongs to a member") {
		t.Errorf("taking over again: %v\n%s", err, out)
	}
	if err := <-ended; !strings.Contains(err.Error(), "read-only") {
		t.Errorf("the former cluster: %v", err)
	}
	if _, err := cl.KeepAliveOnce(ctx, lease.ID); err == nil {
		t.Error("the former cluster still renews leases: two clients could hold one lock")
	}
	former, err := cl.Get(ctx, "n")
	check(t, err)
	if !b.log.wait(readyLine, time.Minute) {
		t.Fatalf("the standby does not serve:\n%s", tail(b.log.String()))
	}

	next := s.dialAt(t, b.endpoint)
	_, err = next.Put(ctx, "first", "")
	check(t, err)
	pause := time.Since(last)
	now, err := next.Get(ctx, "n")
	check(t, err)
	if len(now.Kvs) != 1 || string(now.Kvs[0].Value) != strconv.Itoa(acked) || now.Kvs[0].Version != int64(acked) || now.Kvs[0].ModRevision != former.Kvs[0].ModRevision {
		t.Errorf("%d writes were acknowledged; there is %+v, formerly %+v", acked, now.Kvs, former.Kvs)
	}
	ttl, err := next.TimeToLive(ctx, lease.ID, clientv3.WithAttachedKeys())
	if err != nil || ttl.TTL < 500 || len(ttl.Keys) != 1 {
		t.Errorf("the lease: %+v, %v", ttl, err)
	}
	watch := next.Watch(ctx, "n", clientv3.WithRev(former.Kvs[0].ModRevision))
	put, err := next.Put(ctx, "n", "after")
	check(t, err)
	if put.Header.Revision != former.Header.Revision+2 {
		t.Errorf("revision %d follows %d", put.Header.Revision, former.Header.Revision)
	}
	for seen := 0; seen < 2; {
		w := <-watch
		if w.Err() != nil {
			t.Fatalf("a watch from before: %v", w.Err())
		}
		seen += len(w.Events)
	}

	// The unit keeps its command line.
	check(t, b.stop())
	b.process = start(t, s.env(9), b.args...)
	if out := s.must("status", "--check=false"); !strings.Contains(out, "another cluster has taken over at "+b.endpoint) {
		t.Errorf("status of the former cluster:\n%s", out)
	}
	if out, err := s.run("read-only", "off"); err == nil || !strings.Contains(out, "is still running") {
		t.Errorf("read-only off beside the successor: %v\n%s", err, out)
	}
	s.must("read-only", "off", "--force")
	_, err = cl.Put(ctx, "n", "again")
	check(t, err)
	return pause
}

// TestLostCluster: a standby takes over from a cluster that is gone only if that is accepted, and stops it when it comes back.
func TestLostCluster(t *testing.T) {
	t.Parallel()
	s := newSecured(t, 1)
	s.must("ctl", "put", "k", "v1")
	b := newStandby(t, s)
	for b.status(t).Revision < 2 {
		if !tick(t.Context(), 50*time.Millisecond) {
			t.Fatal("the write does not arrive")
		}
	}
	s.members[0].kill()
	if out, err := b.run("follow", "take-over", "--data-dir", b.dir); err == nil || !strings.Contains(out, "--lost") {
		t.Fatalf("take-over without a word about the loss: %v\n%s", err, out)
	}
	check(t, b.stop()) // it also takes over while it does not run
	if out, err := b.run("server", "--data-dir", b.dir); err == nil || !strings.Contains(out, "holdfast follow") {
		t.Errorf("a member starts on the standby's data: %v\n%s", err, out)
	}
	out, err := b.run("follow", "take-over", "--data-dir", b.dir, "--lost")
	if err != nil || !strings.Contains(out, "may be lost") || strings.Contains(out, "since 0001") || !strings.Contains(out, "holdfast server --data-dir") {
		t.Fatalf("take-over: %v\n%s", err, out)
	}
	b.process = start(t, s.env(9), b.args...)
	cl := s.dialAt(t, b.endpoint)
	r, err := cl.Get(t.Context(), "k")
	check(t, err)
	if len(r.Kvs) != 1 || string(r.Kvs[0].Value) != "v1" || r.Header.Revision < 1_000_000_000 {
		t.Errorf("%+v at revision %d", r.Kvs, r.Header.Revision)
	}
	if out, _ := b.run("status", "--check"); !strings.Contains(out, "has been unreachable since the failover") {
		t.Errorf("status does not say that the former cluster may come back:\n%s", out)
	}

	check(t, os.RemoveAll(filepath.Join(s.dir, "standby-cert"))) // or it has expired
	back := start(t, s.env(0), s.members[0].cmd.Args[1:]...)
	if !b.log.wait("the previous cluster came back and is now read-only", time.Minute) {
		t.Fatalf("nobody stops the former cluster:\n%s", tail(b.log.String()))
	}
	if out, err := s.run("ctl", "put", "k", "v2"); err == nil {
		t.Errorf("the former cluster accepts a write:\n%s", out)
	}
	if out, _ := b.run("status", "--check"); strings.Contains(out, "has been unreachable since the failover") {
		t.Errorf("status still waits for the former cluster:\n%s", out)
	}
	check(t, back.stop())
	if _, err := os.Stat(filepath.Join(b.dir, "pki", "former")); err == nil {
		t.Error("the member would ask the former cluster again")
	}
}
