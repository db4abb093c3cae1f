package e2e

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"holdfast.dev/holdfast/test/scorecard/record"
)

// TestRowLostMachines is row 26: every machine is lost under load, and the cluster comes back out of its continuous backup on a host
// that has the recovery code only. HOLDFAST_S3 names a place in S3 (with AWS_ variables in the environment) instead of a directory.
func TestRowLostMachines(t *testing.T) {
	if testing.Short() && !record.Full() {
		t.Skip("a row of the scorecard; `make test-scorecard` runs it")
	}
	var lost, back []float64
	var writes int
	for i := range record.Pick(2, 20) {
		t.Run(strconv.Itoa(i), func(t *testing.T) {
			x := loseMachines(t, record.Pick(1, 3))
			lost, back, writes = append(lost, x.lost.Seconds()), append(back, x.back.Seconds()), writes+x.writes
		})
	}
	if len(lost) == 0 || t.Failed() {
		return
	}
	slices.Sort(lost)
	slices.Sort(back)
	p50, most := lost[len(lost)/2], lost[len(lost)-1]
	if most > 12 { // the schedule copies the log each 5 s
		t.Errorf("%.1f s of writes were lost", most)
	}
	record.Row(t, 26, fmt.Sprintf("%d losses of all machines: %.1f s of acknowledged writes lost in the middle, %.1f s at most", len(lost), p50, most),
		map[string]float64{"lost p50 s": p50, "lost max s": most, "restored and serving p50 s": back[len(back)/2], "restored and serving max s": back[len(back)-1], "writes": float64(writes)})
}

// loss is what became of one cluster.
type loss struct {
	lost, back time.Duration
	writes     int
}

// loseMachines writes until all members are killed, restores, and looks which write was the last that came back.
func loseMachines(t *testing.T, members int) loss {
	t.Helper()
	s := newSecured(t, members)
	place := os.Getenv("HOLDFAST_S3")
	if place == "" {
		place = filepath.Join(t.TempDir(), "backups")
	} else {
		head, query, _ := strings.Cut(place, "?")
		place = head + "/" + strconv.FormatInt(time.Now().UnixNano(), 36) + "?" + query
	}
	code := filepath.Join(s.dir, "code")
	check(t, os.WriteFile(code, []byte(s.must("backup", "recovery", "create")), 0o600))
	s.must("backup", "schedule", place)
	cl := s.dial(t)
	var acked sync.Map // number -> when it was acknowledged
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	done := make(chan int)
	go func() {
		n := 0
		for ctx.Err() == nil {
			if _, err := cl.Put(ctx, "n", strconv.Itoa(n+1)); err == nil {
				n++
				acked.Store(n, time.Now())
			}
		}
		done <- n
	}()
	// The first whole state has to be there; then some time passes, not always the same.
	for !strings.Contains(s.must("backup", "status"), "covered until       2") {
		if !tick(ctx, 200*time.Millisecond) {
			return loss{}
		}
	}
	tick(ctx, 6*time.Second+time.Duration(time.Now().UnixNano()%5000)*time.Millisecond)
	for _, m := range s.members {
		m.kill()
	}
	gone := time.Now()
	stop()
	total := <-done

	next := filepath.Join(s.dir, "restored")
	out := s.must("restore", place, "--code-file", code, "--data-dir", next, "--advertise-host", "127.0.0.1")
	p := start(t, s.env(0), "server", "--data-dir", next, "--advertise-host", "127.0.0.1", "--listen-client", s.endpoint(0),
		"--listen-peer", fmt.Sprintf("https://127.0.0.1:%d", freePorts(t, 1)[0]), "--listen-public", fmt.Sprintf("https://127.0.0.1:%d", s.public[0]))
	defer p.kill()
	r, err := s.dial(t).Get(context.Background(), "n")
	check(t, err)
	back := time.Since(gone)
	if len(r.Kvs) != 1 {
		t.Fatalf("the key is gone:\n%s", out)
	}
	n, err := strconv.Atoi(string(r.Kvs[0].Value))
	check(t, err)
	if r.Kvs[0].Version != int64(n) {
		t.Errorf("write %d has version %d: one was lost in the middle, or done twice", n, r.Kvs[0].Version)
	}
	after, ok := acked.Load(n + 1)
	if !ok {
		return loss{0, back, total} // nothing that was acknowledged is missing
	}
	at, _ := after.(time.Time)
	return loss{gone.Sub(at), back, total}
}

// tick waits; false if ctx ended.
func tick(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// dial connects with the context of the user who started member 0.
func (s *secured) dial(t *testing.T) *clientv3.Client {
	t.Helper()
	return s.dialAt(t, s.endpoint(0))
}

// dialAt does the same to other addresses.
func (s *secured) dialAt(t *testing.T, endpoints ...string) *clientv3.Client {
	t.Helper()
	dirs, err := filepath.Glob(filepath.Join(s.dir, "home0", ".config", "holdfast", "contexts", "*", "*", "cert.pem"))
	check(t, err)
	if len(dirs) == 0 {
		t.Fatal("no client context")
	}
	newest := slices.MaxFunc(dirs, func(a, b string) int { return modified(t, a).Compare(modified(t, b)) })
	dir := filepath.Dir(newest)
	own, err := tls.LoadX509KeyPair(newest, filepath.Join(dir, "key.pem"))
	check(t, err)
	root, err := os.ReadFile(filepath.Join(dir, "ca.pem"))
	check(t, err)
	conf := &tls.Config{Certificates: []tls.Certificate{own}, RootCAs: x509.NewCertPool()}
	conf.RootCAs.AppendCertsFromPEM(root)
	cl, err := clientv3.New(clientv3.Config{Endpoints: endpoints, TLS: conf, Logger: zap.NewNop(), DialTimeout: 10 * time.Second})
	check(t, err)
	t.Cleanup(func() { closeClient(cl) })
	return cl
}

func modified(t *testing.T, path string) time.Time {
	t.Helper()
	info, err := os.Stat(path)
	check(t, err)
	return info.ModTime()
}
