//go:build kubernetes

package apiserver

import (
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-logr/logr"
	clientv3 "go.etcd.io/etcd/client/v3"
	"k8s.io/klog/v2"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func b64(text string) string { return base64.StdEncoding.EncodeToString([]byte(text)) }

// credentials returns the TLS flags of a client of the store.
func (c *cluster) credentials() []string {
	return []string{"--cacert=" + c.storeCA, "--cert=" + c.storeCert, "--key=" + c.storeKey}
}

func (c *cluster) importFlags(data string) []string {
	return []string{"--data-dir", c.Path(data), "--name", c.store.Name, "--peer-urls", c.store.URL(clustertest.Peer)}
}

// TestMigrationLosesNoWrite moves a kube-apiserver from etcd to Holdfast as docs/guides/migrating-from-etcd.md says, and back to etcd as docs/cluster/backup.md
// does, while clients work.
func TestMigrationLosesNoWrite(t *testing.T) {
	klog.SetLogger(logr.Discard())                                   // clients that find no API server say so
	objects := sample.Pick(500, 2000)                                // before the migration begins
	etcdctl, etcdutl := program(t, "etcdctl"), program(t, "etcdutl") // a build must not count as downtime
	c := newCluster(t)
	etcd := c.startStore("etcd", "original")
	api := c.startAPI()
	began := time.Now()
	work := startClients(t, c.config())
	for written := 0; written < objects; written = work.count() { // the timeout applies to a stall, not to the total
		api.Eventually("more objects are written", func() error {
			if work.count() <= written {
				return fmt.Errorf("%d of %d", written, objects)
			}
			return nil
		})
	}
	t.Logf("%d objects written in %s", work.count(), time.Since(began).Round(time.Millisecond))
	work.compare(t, "with etcd")
	c.stored(t)

	// "While it runs", and back by a snapshot.
	steps := newStopwatch()
	copying := exec.Command(clustertest.Binary(t), slices.Concat([]string{"import", "etcd", "--from", c.store.URL(clustertest.Client)}, c.credentials(), c.importFlags("followed"))...)
	enter, err := copying.StdinPipe()
	check(t, err)
	cp := testkit.Spawn(t, copying)
	cp.AwaitLog("stop the writers, then press Enter")
	t.Logf("copied while clients worked: %s", steps.lap("it took"))
	steps = newStopwatch()
	stopAPI(t, api)
	steps.lap("the API server ends")
	_, err = io.WriteString(enter, "\n")
	check(t, err)
	check(t, cp.Wait())
	steps.lap("the copy ends")
	stopStore(t, etcd)
	holdfast := c.startStore("Holdfast", "followed")
	steps.lap("Holdfast stands in etcd's place")
	api = c.startAPI()
	steps.lap("the API server is ready")
	work.goesOn(t, "from a running etcd to Holdfast", steps)
	c.stored(t)

	steps = newStopwatch()
	stopAPI(t, api)
	steps.lap("the API server ends")
	file := c.Path("etcd.db")
	run(t, etcdctl, slices.Concat([]string{"--endpoints", c.store.URL(clustertest.Client)}, c.credentials(), []string{"snapshot", "save", file})...)
	stopStore(t, holdfast)
	run(t, etcdutl, "snapshot", "restore", file, "--data-dir", c.Path("back"), "--name", c.store.Name,
		"--initial-cluster", c.InitialCluster(), "--initial-advertise-peer-urls", c.store.URL(clustertest.Peer))
	steps.lap("the snapshot is restored")
	etcd = c.startStore("etcd", "back")
	steps.lap("etcd stands in Holdfast's place")
	c.startAPI()
	steps.lap("the API server is ready")
	work.goesOn(t, "from Holdfast to etcd", steps)

	// "Out of a file": the API server goes on, and finds Holdfast where etcd was.
	steps = newStopwatch()
	stopStore(t, etcd)
	steps.lap("etcd ends")
	run(t, clustertest.Binary(t), slices.Concat([]string{"import", "etcd", c.Path("back")}, c.importFlags("imported"))...)
	steps.lap("its directory is imported")
	c.startStore("Holdfast", "imported")
	steps.lap("Holdfast stands in etcd's place")
	work.goesOn(t, "from a stopped etcd to Holdfast", steps)
	c.stored(t)
	t.Logf("the lease was taken %d times", work.elections.Load())
}

// goesOn waits until clients write again, says how long they could not, and compares.
func (c *clients) goesOn(t *testing.T, way string, steps *stopwatch) {
	t.Helper()
	before := c.acknowledged()
	testkit.Eventually(t, "clients write again", func() error {
		if n := c.acknowledged() - before; n < 200 {
			return fmt.Errorf("%d writes", n)
		}
		return nil
	})
	t.Logf("%s: clients could not write for %s: %s", way, c.pause(steps.began.Add(-time.Second)).Round(10*time.Millisecond), steps)
	c.compare(t, way)
}

func (l *ledger) acknowledged() int { l.mu.Lock(); defer l.mu.Unlock(); return len(l.times) }

// stored looks into the store: Secrets are there as the API server has encrypted them, and events still have their leases.
func (c *cluster) stored(t *testing.T) {
	t.Helper()
	cl, err := clientv3.New(c.storeConfig())
	check(t, err)
	defer cl.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	got, err := cl.Get(ctx, "/registry/secrets/default/", clientv3.WithPrefix())
	check(t, err)
	for _, kv := range got.Kvs {
		if !strings.HasPrefix(string(kv.Value), "k8s:enc:secretbox:v1:key1:") {
			t.Errorf("%s is stored as %.30q", kv.Key, kv.Value)
		}
	}
	events, err := cl.Get(ctx, "/registry/events/default/", clientv3.WithPrefix())
	check(t, err)
	leases := map[int64]bool{}
	for _, kv := range events.Kvs {
		leases[kv.Lease] = true // 0, should one have been lost, has no time left
	}
	for id := range leases {
		info, err := cl.TimeToLive(ctx, clientv3.LeaseID(id))
		check(t, err)
		if info.TTL <= 0 || info.TTL > info.GrantedTTL {
			t.Errorf("the lease %x of events has %d s left of %d", id, info.TTL, info.GrantedTTL)
		}
	}
	if len(got.Kvs) == 0 || len(leases) == 0 {
		t.Errorf("the store has %d Secrets, and %d events with %d leases", len(got.Kvs), len(events.Kvs), len(leases))
	}
}

// stopwatch says how long each step took.
type stopwatch struct {
	began, last time.Time
	text        []string
}

func newStopwatch() *stopwatch { now := time.Now(); return &stopwatch{began: now, last: now} }

func (s *stopwatch) lap(what string) *stopwatch {
	now := time.Now()
	s.text = append(s.text, fmt.Sprintf("%s %s", what, now.Sub(s.last).Round(10*time.Millisecond)))
	s.last = now
	return s
}

func (s *stopwatch) String() string { return strings.Join(s.text, ", ") }
