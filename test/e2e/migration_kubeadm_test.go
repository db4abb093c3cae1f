package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
)

const secondCluster = "would create a second cluster"

// stoppedWithSnapshot returns three stopped members and a function that restores their snapshot for
// one member. Unless keep is set, that function empties the data directory first.
func stoppedWithSnapshot(t *testing.T, keep bool) (*testCluster, func(i int, flags ...string)) {
	t.Parallel()
	if testing.Short() {
		t.Skip("builds etcdutl; `make test-migration` runs it")
	}
	etcdutl := clustertest.EtcdProgram(t, "etcdutl")
	c := withClients(t, clustertest.Start(t, clustertest.Etcd, 3, clustertest.Flags("--initial-cluster-token=original"))) // etcdutl uses another token
	c.putAt(0, "in the snapshot")
	file := c.saveSnapshot(0)
	c.halt(0, 1, 2)
	return c, func(i int, flags ...string) {
		dir := filepath.Join(t.TempDir(), "restored")
		run(t, etcdutl, append([]string{"snapshot", "restore", file, "--data-dir", dir}, flags...)...)
		if keep {
			check(t, os.Rename(filepath.Join(dir, "member"), filepath.Join(c.Members[i].DataDir, "member")))
			return
		}
		check(t, os.RemoveAll(c.Members[i].DataDir))
		check(t, os.Rename(dir, c.Members[i].DataDir))
	}
}

// expectOneCluster checks that all members serve the snapshot and a later write.
func (c *testCluster) expectOneCluster() {
	c.putAt(2, "later")
	for i := range 3 {
		if got, _ := dump(c.t, c.dial(i)); len(got) != 2 {
			c.t.Errorf("member %d has %q, want two keys", i, got)
		}
	}
}

// TestKubeadmRestoreWithDefaultFlagsFormsOneCluster starts the node that names only itself last. The other nodes
// must not form a cluster without it, and can join it by following the hint.
func TestKubeadmRestoreWithDefaultFlagsFormsOneCluster(t *testing.T) {
	c, restore := stoppedWithSnapshot(t, false)
	for i := range 3 {
		restore(i)
	}
	for _, i := range []int{1, 2} {
		c.Members[i].Launch()
		c.Members[i].AwaitLog("waiting for the other members")
	}
	c.runWithKubeadmArgs(0)
	for _, i := range []int{1, 2} {
		c.Members[i].AwaitLog(secondCluster)
		<-c.Members[i].Done()
	}
	for _, i := range []int{1, 2} {
		c.Members[i].Launch(c.kubeadmArgs(i)...)
		c.Members[i].AwaitLog("etcdctl member add")
		<-c.Members[i].Done()
		check(t, os.RemoveAll(c.Members[i].DataDir))
		c.joinAsLearner(i, c.runWithKubeadmArgs)
	}
	c.expectOneCluster()
}

// TestKubeadmRestoreBesideMajorityIsRefused omits the member list only on the node that names only itself.
func TestKubeadmRestoreBesideMajorityIsRefused(t *testing.T) {
	c, restore := stoppedWithSnapshot(t, false)
	withList := func(i int) {
		restore(i, "--name", fmt.Sprint("m", i), "--initial-advertise-peer-urls", c.Members[i].URL(clustertest.Peer), c.listing(0, 1, 2))
	}
	restore(0)
	withList(1)
	withList(2)
	c.runWithKubeadmArgs(1, 2)
	c.Members[0].Launch(c.kubeadmArgs(0)...)
	c.Members[0].AwaitLog(secondCluster)
	<-c.Members[0].Done()
	withList(0)
	c.runWithKubeadmArgs(0)
	c.expectOneCluster()
}

// TestKubeadmRestoreOfSingleMembersStartsOnlyOne starts three nodes that each name only themselves.
func TestKubeadmRestoreOfSingleMembersStartsOnlyOne(t *testing.T) {
	c, restore := stoppedWithSnapshot(t, true)
	for i := range 3 {
		restore(i)
	}
	for i := range 3 {
		c.Members[i].Launch(c.listing(i))
	}
	serving := 0
	for i := range 3 {
		if logsWithin(c.Members[i].Process, clustertest.ReadyLine, time.Minute) {
			serving++
		} else {
			c.Members[i].AwaitLog(secondCluster)
		}
	}
	if serving != 1 {
		t.Errorf("%d members are serving, want 1", serving)
	}
}

// TestKubeadmRestoreWhileRivalIsDownYieldsLater starts single members while the first restored member is stopped.
func TestKubeadmRestoreWhileRivalIsDownYieldsLater(t *testing.T) {
	c, restore := stoppedWithSnapshot(t, true)
	start := func(i int, want string, flags ...string) {
		t.Helper()
		c.Members[i].Launch(append(flags, c.listing(i))...)
		if c.Members[i].AwaitLog(want); want != clustertest.ReadyLine {
			<-c.Members[i].Done()
		}
	}
	for i := range 3 {
		restore(i)
	}
	start(0, clustertest.ReadyLine)
	start(1, secondCluster)
	c.halt(0)
	start(1, "an earlier start found")

	start(2, clustertest.ReadyLine)
	c.putAt(2, "only in the later cluster")
	start(0, clustertest.ReadyLine)
	c.Members[2].AwaitLog("restored separately")
	<-c.Members[2].Done()
	c.putAt(0, "the earlier cluster continues")
	c.halt(0)
	start(2, "an earlier start found")
	start(2, clustertest.ReadyLine, "--force-new-cluster")
	if got, _ := dump(t, c.dial(2)); len(got) != 2 {
		t.Errorf("the member that yielded has %q, want the snapshot and its own write", got)
	}
}
