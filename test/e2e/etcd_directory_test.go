package e2e

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
)

// placeSnapshot restores a snapshot for member i and moves member/ into its data directory.
func (c *testCluster) placeSnapshot(i int, file string) {
	c.t.Helper()
	m, dir := c.Members[i], filepath.Join(c.t.TempDir(), "restored")
	run(c.t, clustertest.EtcdProgram(c.t, "etcdutl"), "snapshot", "restore", file, "--data-dir", dir,
		"--name", m.Name, "--initial-cluster", c.InitialCluster(), "--initial-advertise-peer-urls", m.URL(clustertest.Peer))
	check(c.t, os.Rename(filepath.Join(dir, "member"), filepath.Join(c.Members[i].DataDir, "member")))
}

// refusesStart starts member i, which has to exit with a reason.
func (c *testCluster) refusesStart(i int, reason string) {
	c.t.Helper()
	c.Members[i].Launch()
	c.Members[i].AwaitLog(reason)
	<-c.Members[i].Done()
}

// putAt writes a key through member i, also across an election.
func (c *testCluster) putAt(i int, key string) {
	c.t.Helper()
	c.retryRequest(i, "put "+key, func(ctx context.Context, cl *clientv3.Client) error {
		_, err := cl.Put(ctx, key, "v")
		return err
	})
}

// TestStoppedEtcdClusterKeepsDataAndIDs replaces the binary of three members. The member that lags starts first.
func TestStoppedEtcdClusterKeepsDataAndIDs(t *testing.T) {
	t.Parallel()
	c := withClients(t, clustertest.New(t, clustertest.Etcd, 3))
	for _, m := range c.Members {
		launchEtcd(m, clustertest.EtcdProgram(t, "etcd"))
	}
	c.Settle()
	c.putAt(0, "on all")
	_ = c.Members[0].Stop() // etcd reports the signal as its end
	c.putAt(1, "on two")
	c.Settle()
	want, _ := dump(t, c.dial(1))
	before, err := c.dial(1).Status(t.Context(), c.Members[1].URL(clustertest.Client))
	check(t, err)

	c.refusesStart(0, "a peer is running etcd")
	_, _ = c.Members[1].Stop(), c.Members[2].Stop()
	c.Members[0].Launch()
	c.Members[0].AwaitLog("waiting for the other members")
	c.Start()
	for i := range 3 {
		got, _ := dump(t, c.dial(i))
		sameDump(t, fmt.Sprint("member ", i), got, want)
		if files, _ := filepath.Glob(filepath.Join(c.Members[i].DataDir, "member*")); len(files) != 1 || !strings.Contains(files[0], "member.imported-") {
			t.Errorf("etcd's files of member %d: got %v, want only member.imported-*", i, files)
		}
	}
	after, err := c.dial(1).Status(t.Context(), c.Members[1].URL(clustertest.Client))
	check(t, err)
	if after.Header.ClusterId != before.Header.ClusterId || after.Header.MemberId != before.Header.MemberId {
		t.Errorf("the IDs changed from %v to %v, want no change", before.Header, after.Header)
	}
}

// TestEtcdSnapshotIsRestoredInPlace moves restored snapshots into the directories of three members, and then
// removes and adds one of them.
func TestEtcdSnapshotIsRestoredInPlace(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("builds etcdutl; `make test-e2e` runs it")
	}
	c := withClients(t, clustertest.Start(t, clustertest.Etcd, 3))
	c.putAt(0, "in the snapshot")
	want, _ := dump(t, c.dial(0))
	file := c.saveSnapshot(0)
	c.putAt(0, "later")

	check(t, c.Members[0].Stop())
	c.placeSnapshot(0, file)
	c.refusesStart(0, "its previous cluster still has a quorum")
	check(t, cmp.Or(c.Members[1].Stop(), c.Members[2].Stop()))
	c.placeSnapshot(1, file)
	c.placeSnapshot(2, file)
	c.Members[0].Launch()
	c.Members[1].Launch()
	c.Members[0].AwaitReady()
	c.Start() // member 2 starts after the others have begun
	for i := range 3 {
		c.Members[i].AwaitLog("moved the previous data aside")
		got, _ := dump(t, c.dial(i))
		sameDump(t, fmt.Sprint("member ", i), got, want)
	}

	status, err := c.dial(2).Status(t.Context(), c.Members[2].URL(clustertest.Client))
	check(t, err)
	check(t, c.Members[2].Stop())
	c.Settle()
	c.retryRequest(0, "member remove", func(ctx context.Context, cl *clientv3.Client) error {
		if _, err := cl.MemberRemove(ctx, status.Header.MemberId); !errors.Is(err, rpctypes.ErrMemberNotFound) {
			return err
		}
		return nil
	})
	c.retryRequest(0, "member add", func(ctx context.Context, cl *clientv3.Client) error { // refused until the members have been connected for a while
		if _, err := cl.MemberAdd(ctx, []string{c.Members[2].URL(clustertest.Peer)}); !errors.Is(err, rpctypes.ErrPeerURLExist) {
			return err
		}
		return nil
	})
	c.Members[2].Start("--initial-cluster-state=existing")
	c.Members[2].AwaitLog("was added again")
	got, _ := dump(t, c.dial(2))
	sameDump(t, "the added member", got, want)
}

// TestKilledRestoreInPlaceResumes kills a start that imports a restored snapshot at its steps. The next
// start serves the snapshot, and the previous data is kept.
func TestKilledRestoreInPlaceResumes(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("minutes; `make test-steps` runs it")
	}
	c, k := withClients(t, clustertest.Start(t, clustertest.Etcd, 1)), newKiller(t)
	fill(t, c.dial(), 200)
	want, revision := dump(t, c.dial())
	file := c.Path("etcd.db")
	c.mustCtl("snapshot", "save", file)
	for n, rounds := firstStep(t), 1; ; n, rounds = n+stride(t, 5), rounds+1 {
		c.putAt(0, "later")
		check(t, c.Members[0].Stop())
		c.placeSnapshot(0, file)
		k.at(t, n)
		p := k.launch(t, c.Members[0])
		finished := logsWithin(p, clustertest.ReadyLine, time.Minute)
		p.Kill()
		c.Members[0].Start()
		aside, _ := filepath.Glob(filepath.Join(c.Members[0].DataDir, "replaced-*", "CURRENT"))
		retired, _ := filepath.Glob(filepath.Join(c.Members[0].DataDir, "member.imported-*"))
		if err := c.has(t, want, revision); err != nil || len(aside) != rounds || len(retired) != rounds {
			t.Fatalf("killed at step %d: %v; %d directories set aside and %d renamed in %d rounds\n%s", n, err, len(aside), len(retired), rounds, p.Log.Tail())
		}
		if finished {
			t.Logf("killed before %d steps of %d", rounds-1, n)
			return
		}
	}
}

// TestEtcdImportAgreesOnRowLayout imports a large value on three members, of which the last member may run
// a release that imports only at feature level 2.
func TestEtcdImportAgreesOnRowLayout(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("builds an earlier release; `make test-e2e` runs it")
	}
	for name, tc := range map[string]struct {
		restored, mixed, late bool
		level                 int
	}{
		"stopped":             {level: 9},
		"stopped mixed":       {mixed: true, level: 2},
		"stopped downgraded":  {mixed: true, late: true, level: 9},
		"restored mixed":      {restored: true, mixed: true, level: 2},
		"restored mixed late": {restored: true, mixed: true, late: true, level: 9},
	} {
		t.Run(name, func(t *testing.T) {
			c := withClients(t, clustertest.New(t, clustertest.Etcd, 3))
			c.CA = nil // startBesideOfferOfLast uses plaintext
			for _, m := range c.Members {
				launchEtcd(m, clustertest.EtcdProgram(t, "etcd"))
			}
			c.Settle()
			_, err := c.dial(0).Put(t.Context(), "large", strings.Repeat("v", 8<<10))
			check(t, err)
			c.Settle()
			want, _ := dump(t, c.dial(0))
			file := c.saveSnapshot(0)
			for i, m := range c.Members {
				if _ = m.Stop(); tc.restored {
					check(t, os.RemoveAll(filepath.Join(m.DataDir, "member")))
					c.placeSnapshot(i, file)
				}
			}
			last := c.Members[2]
			switch {
			case tc.late && tc.restored:
				c.Members[0].Launch()
				c.Members[1].Start()
				last.Binary = clustertest.Release(t, "755b44de")
				c.refusesStart(2, "Nothing was changed")
				last.Binary = ""
			case tc.late:
				c.startBesideOfferOfLast()
				last.Binary = clustertest.Release(t, "755b44de")
				last.Launch()
				last.AwaitLog("starts from another member's data")
			case tc.mixed:
				last.Binary = clustertest.Release(t, "755b44de")
				last.Launch()
				last.AwaitLog("waiting for the other members")
			}
			c.Start()
			c.Members[0].AwaitLog(fmt.Sprint(`"roles":0,"feature-level":`, tc.level))
			for i := range 3 {
				got, _ := dump(t, c.dial(i))
				sameDump(t, fmt.Sprint("member ", i), got, want)
			}
		})
	}
}

// startBesideOfferOfLast starts two members, which decide with an offer that member 2 made before it
// was killed.
func (c *testCluster) startBesideOfferOfLast() {
	last := c.Members[2]
	last.Launch()
	last.AwaitLog("waiting for the other members")
	resp, err := http.Get(last.URL(clustertest.Peer) + "/holdfast/v1/standing")
	check(c.t, err)
	offer, err := io.ReadAll(resp.Body)
	check(c.t, errors.Join(err, resp.Body.Close()))
	last.Kill()
	l, err := net.Listen("tcp", resp.Request.URL.Host)
	check(c.t, err)
	replay := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(offer) })}
	defer replay.Close()
	go func() { _ = replay.Serve(l) }()
	c.Members[0].Launch()
	c.Members[1].Start()
}
