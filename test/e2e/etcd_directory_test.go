package e2e

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// realEtcdutl is the etcdutl of test/compat/etcd, built once, or the one that HOLDFAST_ETCDUTL names.
var realEtcdutl = sync.OnceValues(func() (string, error) {
	p, err := builtPrograms()
	if other := os.Getenv("HOLDFAST_ETCDUTL"); other != "" || err != nil {
		return other, err
	}
	binary := filepath.Join(filepath.Dir(p.etcdctl), "etcdutl")
	if out, err := exec.Command("go", "-C", filepath.Join("..", "compat", "etcd"), "build", "-o", binary, "go.etcd.io/etcd/etcdutl/v3").CombinedOutput(); err != nil {
		return "", fmt.Errorf("building etcdutl: %w\n%s", err, out)
	}
	return binary, nil
})

// placeSnapshot restores a snapshot for member i and moves member/ into its data directory.
func (c *cluster) placeSnapshot(i int, file string) {
	c.t.Helper()
	binary, err := realEtcdutl()
	check(c.t, err)
	dir, flags := filepath.Join(c.t.TempDir(), "restored"), c.args(i)
	args := []string{"snapshot", "restore", file, "--data-dir", dir}
	for _, name := range []string{"--name", "--initial-cluster", "--initial-cluster-token", "--initial-advertise-peer-urls"} {
		args = append(args, name, flags[slices.Index(flags, name)+1])
	}
	if out, err := exec.Command(binary, args...).CombinedOutput(); err != nil {
		c.t.Fatalf("etcdutl: %v\n%s", err, out)
	}
	check(c.t, os.Rename(filepath.Join(dir, "member"), filepath.Join(c.dataDir(i), "member")))
}

// says waits until member i has logged text.
func (c *cluster) says(i int, text string) {
	c.t.Helper()
	if !c.members[i].log.wait(text, time.Minute) {
		c.t.Fatalf("member %d does not say %q:\n%s", i, text, tail(c.members[i].log.String()))
	}
}

// refusesStart starts member i, which has to exit with a reason.
func (c *cluster) refusesStart(i int, reason string) {
	c.t.Helper()
	c.restart(i)
	c.says(i, reason)
	<-c.members[i].done
}

// eventually repeats a request to member i until it succeeds.
func (c *cluster) eventually(i int, what string, request func(context.Context, *clientv3.Client) error) {
	c.t.Helper()
	cl := c.dial(i)
	defer cl.Close()
	within(c.t, what, func() bool {
		ctx, cancel := context.WithTimeout(c.t.Context(), 10*time.Second)
		defer cancel()
		return request(ctx, cl) == nil
	})
}

// putAt writes a key through member i, also across an election.
func (c *cluster) putAt(i int, key string) {
	c.t.Helper()
	c.eventually(i, "put "+key, func(ctx context.Context, cl *clientv3.Client) error {
		_, err := cl.Put(ctx, key, "v")
		return err
	})
}

// TestStoppedEtcdCluster replaces the binary of three members. The member that lags starts first.
func TestStoppedEtcdCluster(t *testing.T) {
	t.Parallel()
	binary, err := realEtcd()
	check(t, err)
	c := layOutCluster(t, 3)
	for i := range 3 {
		c.members[i] = launch(t, exec.Command(binary, c.args(i)[1:]...))
	}
	for i := range 3 {
		c.ready(i)
	}
	c.putAt(0, "on all")
	_ = c.members[0].stop() // etcd reports the signal as its end
	c.putAt(1, "on two")
	c.awaitLeader(1, 2)
	want, _ := dump(t, c.dial(1))
	before, err := c.dial(1).Status(t.Context(), c.endpoint(1))
	check(t, err)

	c.refusesStart(0, "a peer is running etcd")
	_, _ = c.members[1].stop(), c.members[2].stop()
	c.restart(0)
	c.says(0, "waiting for the other members")
	c.restart(1)
	c.restart(2)
	for i := range 3 {
		c.ready(i)
		c.awaitLeader(i)
		got, _ := dump(t, c.dial(i))
		sameDump(t, fmt.Sprint("member ", i), got, want)
		if files, _ := filepath.Glob(filepath.Join(c.dataDir(i), "member*")); len(files) != 1 || !strings.Contains(files[0], "member.imported-") {
			t.Errorf("etcd's files of member %d: %v", i, files)
		}
	}
	after, err := c.dial(1).Status(t.Context(), c.endpoint(1))
	check(t, err)
	if after.Header.ClusterId != before.Header.ClusterId || after.Header.MemberId != before.Header.MemberId {
		t.Errorf("the IDs were %v and are %v", before.Header, after.Header)
	}
}

// TestRestoreInPlace moves restored snapshots into the directories of three members, and then
// removes and adds one of them.
func TestRestoreInPlace(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("builds etcdutl; `make test-e2e` runs it")
	}
	c := newCluster(t, 3)
	c.putAt(0, "in the snapshot")
	want, _ := dump(t, c.dial(0))
	file := filepath.Join(c.dir, "etcd.db")
	snapshot, err := c.dial(0).Snapshot(t.Context())
	check(t, err)
	data, err := io.ReadAll(snapshot)
	check(t, errors.Join(err, snapshot.Close(), os.WriteFile(file, data, 0o600)))
	c.putAt(0, "later")

	check(t, c.members[0].stop())
	c.placeSnapshot(0, file)
	c.refusesStart(0, "its previous cluster still has a quorum")
	check(t, cmp.Or(c.members[1].stop(), c.members[2].stop()))
	c.placeSnapshot(1, file)
	c.placeSnapshot(2, file)
	c.restart(0)
	c.restart(1)
	c.ready(0)
	c.restart(2) // after the others have begun
	for i := range 3 {
		c.ready(i)
		c.says(i, "moved the previous data aside")
		c.awaitLeader(i)
		got, _ := dump(t, c.dial(i))
		sameDump(t, fmt.Sprint("member ", i), got, want)
	}

	status, err := c.dial(2).Status(t.Context(), c.endpoint(2))
	check(t, err)
	check(t, c.members[2].stop())
	c.awaitLeader(0, 1)
	c.eventually(0, "member remove", func(ctx context.Context, cl *clientv3.Client) error {
		if _, err := cl.MemberRemove(ctx, status.Header.MemberId); !errors.Is(err, rpctypes.ErrMemberNotFound) {
			return err
		}
		return nil
	})
	c.eventually(0, "member add", func(ctx context.Context, cl *clientv3.Client) error { // refused until the members have been connected for a while
		if _, err := cl.MemberAdd(ctx, []string{fmt.Sprintf("https://127.0.0.1:%d", c.peerPorts[2])}); !errors.Is(err, rpctypes.ErrPeerURLExist) {
			return err
		}
		return nil
	})
	c.members[2] = start(t, nil, append(c.args(2), "--initial-cluster-state=existing")...)
	c.says(2, "was added again")
	got, _ := dump(t, c.dial(2))
	sameDump(t, "the added member", got, want)
}

// TestKilledRestoreInPlace kills a start that imports a restored snapshot at its steps. The next
// start serves the snapshot, and the previous data is kept.
func TestKilledRestoreInPlace(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("minutes; `make test-steps` runs it")
	}
	binary, err := laboratory()
	check(t, err)
	c, k := newCluster(t, 1), newKiller(t)
	fill(t, c.dial(), 200)
	want, revision := dump(t, c.dial())
	file := filepath.Join(c.dir, "etcd.db")
	c.mustCtl("snapshot", "save", file)
	for n, rounds := firstStep(t), 1; ; n, rounds = n+stride(t, 5), rounds+1 {
		c.putAt(0, "later")
		check(t, c.members[0].stop())
		c.placeSnapshot(0, file)
		k.at(t, n)
		p := spawnBinary(t, binary, []string{k.env()}, c.args(0)...)
		finished := p.log.wait(readyLine, time.Minute)
		p.kill()
		c.members[0] = start(t, nil, c.args(0)...)
		aside, _ := filepath.Glob(filepath.Join(c.dataDir(0), "replaced-*", "CURRENT"))
		retired, _ := filepath.Glob(filepath.Join(c.dataDir(0), "member.imported-*"))
		if err := c.has(t, want, revision); err != nil || len(aside) != rounds || len(retired) != rounds {
			t.Fatalf("killed at step %d: %v; %d directories set aside and %d renamed in %d rounds\n%s", n, err, len(aside), len(retired), rounds, tail(p.log.String()))
		}
		if finished {
			t.Logf("killed before %d steps of %d", rounds-1, n)
			return
		}
	}
}
