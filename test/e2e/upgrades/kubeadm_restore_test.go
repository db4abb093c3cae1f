package upgrades

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

const secondCluster = "would create a second cluster"

// stoppedWithSnapshot returns three stopped members and a function that restores their snapshot for
// one member. Unless keep is set, that function empties the data directory first.
func stoppedWithSnapshot(t *testing.T, keep bool) (*fixture.TestCluster, func(i int, flags ...string)) {
	t.Parallel()
	etcdutl := clustertest.EtcdProgram(t, "etcdutl")
	c := fixture.WithClients(t, clustertest.Start(t, clustertest.Etcd, 3, clustertest.Flags("--initial-cluster-token=original"))) // etcdutl uses another token
	c.PutAt(0, "in the snapshot")
	file := c.SaveSnapshot(0)
	c.Halt(0, 1, 2)
	return c, func(i int, flags ...string) {
		dir := filepath.Join(t.TempDir(), "restored")
		fixture.Run(t, etcdutl, append([]string{"snapshot", "restore", file, "--data-dir", dir}, flags...)...)
		if keep {
			testkit.Check(t, os.Rename(filepath.Join(dir, "member"), filepath.Join(c.Members[i].DataDir, "member")))
			return
		}
		testkit.Check(t, os.RemoveAll(c.Members[i].DataDir))
		testkit.Check(t, os.Rename(dir, c.Members[i].DataDir))
	}
}

// expectOneCluster checks that all members serve the snapshot and a later write.
func expectOneCluster(c *fixture.TestCluster) {
	c.PutAt(2, "later")
	for i := range 3 {
		if got, _ := fixture.Dump(c.T, c.Dial(i)); len(got) != 2 {
			c.T.Errorf("member %d has %q, want two keys", i, got)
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
	c.RunWithKubeadmArgs(0)
	for _, i := range []int{1, 2} {
		c.Members[i].AwaitLog(secondCluster)
		<-c.Members[i].Done()
	}
	for _, i := range []int{1, 2} {
		c.Members[i].Launch(c.KubeadmArgs(i)...)
		c.Members[i].AwaitLog("etcdctl member add")
		<-c.Members[i].Done()
		testkit.Check(t, os.RemoveAll(c.Members[i].DataDir))
		c.JoinAsLearner(i, c.RunWithKubeadmArgs)
	}
	expectOneCluster(c)
}

// TestKubeadmRestoreBesideMajorityIsRefused omits the member list only on the node that names only itself.
func TestKubeadmRestoreBesideMajorityIsRefused(t *testing.T) {
	c, restore := stoppedWithSnapshot(t, false)
	withList := func(i int) {
		restore(i, "--name", fmt.Sprint("m", i), "--initial-advertise-peer-urls", c.Members[i].URL(clustertest.Peer), c.Listing(0, 1, 2))
	}
	restore(0)
	withList(1)
	withList(2)
	c.RunWithKubeadmArgs(1, 2)
	c.Members[0].Launch(c.KubeadmArgs(0)...)
	c.Members[0].AwaitLog(secondCluster)
	<-c.Members[0].Done()
	withList(0)
	c.RunWithKubeadmArgs(0)
	expectOneCluster(c)
}

// TestKubeadmRestoreOfSingleMembersStartsOnlyOne starts three nodes that each name only themselves.
func TestKubeadmRestoreOfSingleMembersStartsOnlyOne(t *testing.T) {
	c, restore := stoppedWithSnapshot(t, true)
	for i := range 3 {
		restore(i)
	}
	for i := range 3 {
		c.Members[i].Launch(c.Listing(i))
	}
	serving := 0
	for i := range 3 {
		if fixture.LogsWithin(c.Members[i].Process, clustertest.ReadyLine, time.Minute) {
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
		c.Members[i].Launch(append(flags, c.Listing(i))...)
		if c.Members[i].AwaitLog(want); want != clustertest.ReadyLine {
			<-c.Members[i].Done()
		}
	}
	for i := range 3 {
		restore(i)
	}
	start(0, clustertest.ReadyLine)
	start(1, secondCluster)
	c.Halt(0)
	start(1, "an earlier start found")

	start(2, clustertest.ReadyLine)
	c.PutAt(2, "only in the later cluster")
	start(0, clustertest.ReadyLine)
	c.Members[2].AwaitLog("restored separately")
	<-c.Members[2].Done()
	c.PutAt(0, "the earlier cluster continues")
	c.Halt(0)
	start(2, "an earlier start found")
	start(2, clustertest.ReadyLine, "--force-new-cluster")
	if got, _ := fixture.Dump(t, c.Dial(2)); len(got) != 2 {
		t.Errorf("the member that yielded has %q, want the snapshot and its own write", got)
	}
}
