package e2e

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// startEtcd runs the real etcd as the cluster's only member. The same flags start Holdfast in its place.
func startEtcd(c *fixture.TestCluster, flags ...string) {
	c.T.Helper()
	fixture.LaunchEtcd(c.Members[0], clustertest.EtcdProgram(c.T, "etcd"), flags...)
	c.Members[0].AwaitReady()
}

// stopEtcd ends it as an init system would. It reports the signal as its end.
func stopEtcd(c *fixture.TestCluster) {
	c.T.Helper()
	if err := c.Members[0].Stop(); err != nil && err.Error() != "signal: terminated" {
		c.T.Fatal(err)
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

// TestEtcdImportPreservesDataAndWatches moves a real etcd while clients write and watch, and imports its snapshot and its stopped directory too: whichever way,
// Holdfast answers in its place as it did, and those who watch go on.
func TestEtcdImportPreservesDataAndWatches(t *testing.T) {
	t.Parallel()
	n := sample.Pick(3000, 200_000)
	c := fixture.WithClients(t, clustertest.New(t, clustertest.Etcd, 1))
	startEtcd(c)
	cl := c.Dial()
	fixture.Fill(t, cl, n)
	for _, args := range [][]string{{"role", "add", "reader"}, {"role", "grant-permission", "reader", "read", "/live", "/live0"}, {"user", "add", "app:secret"}, {"user", "grant-role", "app", "reader"}, {"user", "add", "root:r"}, {"user", "grant-role", "root", "root"}} {
		c.MustCtl(args...)
	}
	list, err := cl.Get(t.Context(), "/", clientv3.WithPrefix(), clientv3.WithCountOnly())
	testkit.Check(t, err)
	watch, w := &reflector{}, fixture.StartWriters(t, cl)
	go watch.run(t.Context(), cl, list.Header.Revision)

	moved := c.Path("moved")
	began := time.Now()
	cmd := c.Admin.Command(c.ImportArgs(moved, "--from", c.Members[0].URL(clustertest.Client), "--cacert", c.CA.CertFile(), "--cert", c.ClientCert.CertFile(), "--key", c.ClientCert.KeyFile())...)
	enter, err := cmd.StdinPipe()
	testkit.Check(t, err)
	p := testkit.Spawn(t, cmd)
	if !fixture.LogsWithin(p, "stop the writers", 5*time.Minute) {
		t.Fatalf("the import has not caught up:\n%s", p.Log.Tail())
	}
	t.Logf("%d keys copied in %s while %d writes were acknowledged", n, time.Since(began).Round(time.Millisecond), w.Acked.Load())
	w.Stop()
	stopped := time.Now()
	_, err = io.WriteString(enter, "\n")
	testkit.Check(t, err)
	if <-p.Done(); p.Wait() != nil {
		t.Fatalf("%v\n%s", p.Wait(), p.Log.Tail())
	}
	copied := time.Since(stopped)
	want, revision := fixture.Dump(t, cl)
	file := c.Path("snapshot.db")
	c.MustCtl("snapshot", "save", file)
	stopEtcd(c)
	handed := time.Now()
	c.Admin.Start("--data-dir", moved)
	put, err := cl.Put(t.Context(), "/live/first", "") // the same client
	testkit.Check(t, err)
	t.Logf("the pause: %s of copying and %s until Holdfast has taken a write", copied.Round(time.Millisecond), time.Since(handed).Round(time.Millisecond))
	if put.Header.Revision != revision+1 {
		t.Errorf("the first write has revision %d, after %d", put.Header.Revision, revision)
	}
	testkit.Until(t, "the watch reaches the first write", func() bool { return watch.last.Load() >= put.Header.Revision })
	if text := watch.failed.Load(); text != nil {
		t.Errorf("the watch: %s", *text)
	}
	_, err = cl.Delete(t.Context(), "/live/first")
	testkit.Check(t, err)
	got, _ := fixture.Dump(t, cl)
	fixture.SameDump(t, "copied while it ran", got, want)
	c.MustCtl("auth", "enable")
	if out, err := c.Etcdctl("--user", "app:secret", "get", "/live/0/0"); err != nil || !strings.Contains(out, "/live/0/0") {
		t.Errorf("an imported user cannot read: %v %s", err, out)
	}
	testkit.Check(t, c.Members[0].Stop())

	for _, from := range []string{file, c.Members[0].DataDir} {
		dir := c.Path("from-" + filepath.Base(from))
		began := time.Now()
		out, err := c.Run(c.ImportArgs(dir, from)...)
		if err != nil {
			t.Fatalf("%s: %v\n%s", from, err, out)
		}
		t.Logf("%s imported in %s", filepath.Base(from), time.Since(began).Round(time.Millisecond))
		c.Admin.Start("--data-dir", dir)
		got, at := fixture.Dump(t, c.Dial())
		if fixture.SameDump(t, from, got, want); at != revision {
			t.Errorf("%s: revision %d, want %d", from, at, revision)
		}
		testkit.Check(t, c.Members[0].Stop())
	}
}

// TestImportRefusesIncompleteDirectories: writes that only etcd's log has are not left behind in silence, and a directory that was half filled is not taken
// for an empty one.
func TestImportRefusesIncompleteDirectories(t *testing.T) {
	t.Parallel()
	c := fixture.WithClients(t, clustertest.New(t, clustertest.Etcd, 1))
	startEtcd(c, "--backend-batch-interval=1h") // keeps the last write out of the database file
	cl := c.Dial()
	fixture.Fill(t, cl, 1000)
	half := c.Path("half")
	cmd := c.Admin.Command(c.ImportArgs(half, "--from", c.Members[0].URL(clustertest.Client), "--cacert", c.CA.CertFile(), "--cert", c.ClientCert.CertFile(), "--key", c.ClientCert.KeyFile(), "--when-idle", "1h")...)
	p := testkit.Spawn(t, cmd)
	p.AwaitLog("behind")
	p.Kill()
	_, err := cl.Put(t.Context(), "last", "acknowledged")
	testkit.Check(t, err)
	c.Members[0].Kill()

	if out, err := c.Run(c.ImportArgs(c.Path("new"), c.Members[0].DataDir)...); err == nil || !strings.Contains(out, "write-ahead log contains writes") || !strings.Contains(out, "SIGTERM") {
		t.Fatalf("importing a killed etcd: want a refusal that names the write-ahead log, got %v\n%s", err, out)
	}
	args := append(c.Members[0].Args(), "--data-dir", half)
	if out, err := c.Run(args...); err == nil || !strings.Contains(out, "was interrupted") {
		t.Fatalf("starting after an interrupted import: want a refusal, got %v\n%s", err, out)
	}
	startEtcd(c) // as the hint says
	if out, err := c.Run(c.ImportArgs(half, c.Members[0].DataDir)...); err == nil || !strings.Contains(out, "etcd is still running") {
		t.Fatalf("importing the directory of a running etcd: want a refusal, got %v\n%s", err, out)
	}
	stopEtcd(c)
	if out, err := c.Run(c.ImportArgs(half, c.Members[0].DataDir)...); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	c.Admin.Start("--data-dir", half)
	got, err := cl.Get(t.Context(), "last")
	testkit.Check(t, err)
	if len(got.Kvs) != 1 || string(got.Kvs[0].Value) != "acknowledged" {
		t.Errorf("the last write: got %v, want acknowledged", got.Kvs)
	}
	if _, err := os.Stat(half + ".kek"); err != nil {
		t.Errorf("want a key file next to the data directory: %v", err)
	}
}
