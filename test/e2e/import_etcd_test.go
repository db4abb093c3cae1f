package e2e

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// launchEtcd starts the real etcd in the place of a member. Commands and later starts use Holdfast.
func launchEtcd(h *clustertest.Host, binary string, flags ...string) {
	h.Binary = binary
	h.Launch(flags...)
	h.Binary = ""
}

// startEtcd runs the real etcd as the cluster's only member. The same flags start Holdfast in its place.
func (c *testCluster) startEtcd(flags ...string) {
	c.t.Helper()
	launchEtcd(c.Members[0], clustertest.EtcdProgram(c.t, "etcd"), flags...)
	c.Members[0].AwaitReady()
}

// stopEtcd ends it as an init system would. It reports the signal as its end.
func (c *testCluster) stopEtcd() {
	c.t.Helper()
	if err := c.Members[0].Stop(); err != nil && err.Error() != "signal: terminated" {
		c.t.Fatal(err)
	}
}

func (c *testCluster) importArgs(dir string, from ...string) []string {
	return append([]string{"import", "etcd", "--data-dir", dir, "--name", "m0", "--peer-urls", c.Members[0].URL(clustertest.Peer)}, from...)
}

// dump is everything that clients can read, a line a key, and the revision.
func dump(t *testing.T, cl *clientv3.Client) (lines []string, revision int64) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	for from := "\x00"; ; {
		got, err := cl.Get(ctx, from, clientv3.WithFromKey(), clientv3.WithLimit(5000), clientv3.WithRev(revision))
		check(t, err)
		if revision == 0 {
			revision = got.Header.Revision
		}
		for _, kv := range got.Kvs {
			lines = append(lines, fmt.Sprintf("%q %d %d %d %x %x", kv.Key, kv.CreateRevision, kv.ModRevision, kv.Version, kv.Lease, kv.Value))
		}
		if !got.More {
			break
		}
		from = string(got.Kvs[len(got.Kvs)-1].Key) + "\x00"
	}
	leases, err := cl.Leases(ctx)
	check(t, err)
	for _, l := range leases.Leases {
		info, err := cl.TimeToLive(ctx, l.ID, clientv3.WithAttachedKeys())
		check(t, err)
		slices.SortFunc(info.Keys, bytes.Compare)
		lines = append(lines, fmt.Sprintf("lease %x of %d s with %q", l.ID, info.GrantedTTL, info.Keys))
	}
	slices.Sort(lines)
	return lines, revision
}

func sameDump(t *testing.T, what string, got, want []string) {
	t.Helper()
	if slices.Equal(got, want) {
		return
	}
	for i := range min(len(got), len(want)) {
		if got[i] != want[i] {
			t.Fatalf("%s: %d lines, want %d; the first other one is\n%.300s, want\n%.300s", what, len(got), len(want), got[i], want[i])
		}
	}
	t.Fatalf("%s: %d lines, want %d", what, len(got), len(want))
}

// fill writes n keys as programs do: many at once, some again, some deleted, some with leases, and a compaction in between.
func fill(t *testing.T, cl *clientv3.Client, n int) {
	t.Helper()
	ctx := t.Context()
	lease, err := cl.Grant(ctx, 3600)
	check(t, err)
	value := strings.Repeat("v", 200)
	for i := 0; i < n; i += 100 {
		var ops []clientv3.Op
		for j := i; j < min(i+100, n); j++ {
			o := []clientv3.OpOption{}
			if j%50 == 0 {
				o = append(o, clientv3.WithLease(lease.ID))
			}
			ops = append(ops, clientv3.OpPut(fmt.Sprintf("/registry/pods/%06d", j), fmt.Sprint(j, value), o...))
		}
		got, err := cl.Txn(ctx).Then(ops...).Commit()
		check(t, err)
		if i%1000 == 0 {
			_, err = cl.Put(ctx, "/registry/pods/000001", fmt.Sprint("again", i))
			check(t, err)
			_, err = cl.Delete(ctx, fmt.Sprintf("/registry/pods/%06d", i), clientv3.WithRange(fmt.Sprintf("/registry/pods/%06d", i+7)))
			check(t, err)
		}
		if i == n/2/100*100 {
			_, err = cl.Compact(ctx, got.Header.Revision)
			check(t, err)
		}
	}
}

// reflector watches as kube-apiserver does: from the revision of a list, and after an error from the last one that it saw.
type reflector struct {
	last   atomic.Int64
	failed atomic.Pointer[string]
}

func (r *reflector) run(ctx context.Context, cl *clientv3.Client, from int64) {
	r.last.Store(from)
	for ctx.Err() == nil {
		for resp := range cl.Watch(ctx, "/", clientv3.WithPrefix(), clientv3.WithRev(r.last.Load()+1)) {
			if err := resp.Err(); err != nil {
				text := err.Error()
				r.failed.Store(&text)
				break
			}
			for _, e := range resp.Events {
				if last := r.last.Load(); e.Kv.ModRevision != last && e.Kv.ModRevision != last+1 {
					text := fmt.Sprintf("revision %d after %d", e.Kv.ModRevision, last)
					r.failed.Store(&text)
				}
				r.last.Store(e.Kv.ModRevision)
			}
		}
	}
}

// writers put keys until they are stopped, and count what was acknowledged.
type writers struct {
	cancel context.CancelFunc
	done   sync.WaitGroup
	acked  atomic.Int64
}

func startWriters(t *testing.T, cl *clientv3.Client) *writers {
	ctx, cancel := context.WithCancel(t.Context())
	w := &writers{cancel: cancel}
	for i := range 4 {
		w.done.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				if _, err := cl.Put(context.WithoutCancel(ctx), fmt.Sprintf("/live/%d/%d", i, n%500), fmt.Sprint(n)); err == nil {
					w.acked.Add(1)
				}
			}
		})
	}
	return w
}

func (w *writers) stop() {
	w.cancel()
	w.done.Wait()
}

// TestEtcdImportPreservesDataAndWatches moves a real etcd while clients write and watch, and imports its snapshot and its stopped directory too: whichever way,
// Holdfast answers in its place as it did, and those who watch go on.
func TestEtcdImportPreservesDataAndWatches(t *testing.T) {
	t.Parallel()
	n := 200_000
	if testing.Short() {
		n = 3000
	}
	c := withClients(t, clustertest.New(t, clustertest.Etcd, 1))
	c.startEtcd()
	cl := c.dial()
	fill(t, cl, n)
	for _, args := range [][]string{{"role", "add", "reader"}, {"role", "grant-permission", "reader", "read", "/live", "/live0"}, {"user", "add", "app:secret"}, {"user", "grant-role", "app", "reader"}, {"user", "add", "root:r"}, {"user", "grant-role", "root", "root"}} {
		c.mustCtl(args...)
	}
	list, err := cl.Get(t.Context(), "/", clientv3.WithPrefix(), clientv3.WithCountOnly())
	check(t, err)
	watch, w := &reflector{}, startWriters(t, cl)
	go watch.run(t.Context(), cl, list.Header.Revision)

	moved := c.Path("moved")
	began := time.Now()
	cmd := c.Admin.Command(c.importArgs(moved, "--from", c.Members[0].URL(clustertest.Client), "--cacert", c.CA.CertFile(), "--cert", c.ClientCert.CertFile(), "--key", c.ClientCert.KeyFile())...)
	enter, err := cmd.StdinPipe()
	check(t, err)
	p := testkit.Spawn(t, cmd)
	if !logsWithin(p, "stop the writers", 5*time.Minute) {
		t.Fatalf("the import has not caught up:\n%s", p.Log.Tail())
	}
	t.Logf("%d keys copied in %s while %d writes were acknowledged", n, time.Since(began).Round(time.Millisecond), w.acked.Load())
	w.stop()
	stopped := time.Now()
	_, err = io.WriteString(enter, "\n")
	check(t, err)
	if <-p.Done(); p.Wait() != nil {
		t.Fatalf("%v\n%s", p.Wait(), p.Log.Tail())
	}
	copied := time.Since(stopped)
	want, revision := dump(t, cl)
	file := c.Path("snapshot.db")
	c.mustCtl("snapshot", "save", file)
	c.stopEtcd()
	handed := time.Now()
	c.Admin.Start("--data-dir", moved)
	put, err := cl.Put(t.Context(), "/live/first", "") // the same client
	check(t, err)
	t.Logf("the pause: %s of copying and %s until Holdfast has taken a write", copied.Round(time.Millisecond), time.Since(handed).Round(time.Millisecond))
	if put.Header.Revision != revision+1 {
		t.Errorf("the first write has revision %d, after %d", put.Header.Revision, revision)
	}
	testkit.Until(t, "the watch reaches the first write", func() bool { return watch.last.Load() >= put.Header.Revision })
	if text := watch.failed.Load(); text != nil {
		t.Errorf("the watch: %s", *text)
	}
	_, err = cl.Delete(t.Context(), "/live/first")
	check(t, err)
	got, _ := dump(t, cl)
	sameDump(t, "copied while it ran", got, want)
	c.mustCtl("auth", "enable")
	if out, err := c.etcdctl("--user", "app:secret", "get", "/live/0/0"); err != nil || !strings.Contains(out, "/live/0/0") {
		t.Errorf("an imported user cannot read: %v %s", err, out)
	}
	check(t, c.Members[0].Stop())

	for _, from := range []string{file, c.Members[0].DataDir} {
		dir := c.Path("from-" + filepath.Base(from))
		began := time.Now()
		out, err := c.Run(c.importArgs(dir, from)...)
		if err != nil {
			t.Fatalf("%s: %v\n%s", from, err, out)
		}
		t.Logf("%s imported in %s", filepath.Base(from), time.Since(began).Round(time.Millisecond))
		c.Admin.Start("--data-dir", dir)
		got, at := dump(t, c.dial())
		if sameDump(t, from, got, want); at != revision {
			t.Errorf("%s: revision %d, want %d", from, at, revision)
		}
		check(t, c.Members[0].Stop())
	}
}

// TestImportRefusesIncompleteDirectories: writes that only etcd's log has are not left behind in silence, and a directory that was half filled is not taken
// for an empty one.
func TestImportRefusesIncompleteDirectories(t *testing.T) {
	t.Parallel()
	c := withClients(t, clustertest.New(t, clustertest.Etcd, 1))
	c.startEtcd("--backend-batch-interval=1h") // keeps the last write out of the database file
	cl := c.dial()
	fill(t, cl, 1000)
	half := c.Path("half")
	cmd := c.Admin.Command(c.importArgs(half, "--from", c.Members[0].URL(clustertest.Client), "--cacert", c.CA.CertFile(), "--cert", c.ClientCert.CertFile(), "--key", c.ClientCert.KeyFile(), "--when-idle", "1h")...)
	p := testkit.Spawn(t, cmd)
	p.AwaitLog("behind")
	p.Kill()
	_, err := cl.Put(t.Context(), "last", "acknowledged")
	check(t, err)
	c.Members[0].Kill()

	if out, err := c.Run(c.importArgs(c.Path("new"), c.Members[0].DataDir)...); err == nil || !strings.Contains(out, "write-ahead log contains writes") || !strings.Contains(out, "SIGTERM") {
		t.Fatalf("importing a killed etcd: want a refusal that names the write-ahead log, got %v\n%s", err, out)
	}
	args := append(c.Members[0].Args(), "--data-dir", half)
	if out, err := c.Run(args...); err == nil || !strings.Contains(out, "was interrupted") {
		t.Fatalf("starting after an interrupted import: want a refusal, got %v\n%s", err, out)
	}
	c.startEtcd() // as the hint says
	if out, err := c.Run(c.importArgs(half, c.Members[0].DataDir)...); err == nil || !strings.Contains(out, "etcd is still running") {
		t.Fatalf("importing the directory of a running etcd: want a refusal, got %v\n%s", err, out)
	}
	c.stopEtcd()
	if out, err := c.Run(c.importArgs(half, c.Members[0].DataDir)...); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	c.Admin.Start("--data-dir", half)
	got, err := cl.Get(t.Context(), "last")
	check(t, err)
	if len(got.Kvs) != 1 || string(got.Kvs[0].Value) != "acknowledged" {
		t.Errorf("the last write: got %v, want acknowledged", got.Kvs)
	}
	if _, err := os.Stat(half + ".kek"); err != nil {
		t.Errorf("want a key file next to the data directory: %v", err)
	}
}
