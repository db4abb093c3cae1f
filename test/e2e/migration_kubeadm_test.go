package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"
)

const secondCluster = "would create a second cluster"

// stoppedWithSnapshot returns three stopped members and a function that restores their snapshot for
// one member. Unless keep is set, that function empties the data directory first.
func stoppedWithSnapshot(t *testing.T, keep bool) (*cluster, func(i int, flags ...string)) {
	t.Parallel()
	if testing.Short() {
		t.Skip("builds etcdutl; `make test-migration` runs it")
	}
	etcdutl, err := realEtcdutl()
	check(t, err)
	c := newCluster(t, 3)
	c.putAt(0, "in the snapshot")
	file := c.saveSnapshot(0)
	c.halt(0, 1, 2)
	return c, func(i int, flags ...string) {
		dir := filepath.Join(t.TempDir(), "restored")
		run(t, etcdutl, append([]string{"snapshot", "restore", file, "--data-dir", dir}, flags...)...)
		if keep {
			check(t, os.Rename(filepath.Join(dir, "member"), filepath.Join(c.dataDir(i), "member")))
			return
		}
		check(t, os.RemoveAll(c.dataDir(i)))
		check(t, os.Rename(dir, c.dataDir(i)))
	}
}

// expectOneCluster checks that all members serve the snapshot and a later write.
func (c *cluster) expectOneCluster() {
	c.putAt(2, "later")
	for i := range 3 {
		if got, _ := dump(c.t, c.dial(i)); len(got) != 2 {
			c.t.Errorf("member %d has %q", i, got)
		}
	}
}

// TestKubeadmRestoreWithDefaultFlags starts the node that names only itself last. The other nodes
// must not form a cluster without it, and can join it by following the hint.
func TestKubeadmRestoreWithDefaultFlags(t *testing.T) {
	c, restore := stoppedWithSnapshot(t, false)
	for i := range 3 {
		restore(i)
	}
	for _, i := range []int{1, 2} {
		c.restart(i)
		c.says(i, "waiting for the other members")
	}
	c.runWithKubeadmArgs(0)
	for _, i := range []int{1, 2} {
		c.says(i, secondCluster)
		<-c.members[i].done
	}
	for _, i := range []int{1, 2} {
		c.members[i] = spawn(t, nil, c.kubeadmArgs(i)...)
		c.says(i, "etcdctl member add")
		<-c.members[i].done
		check(t, os.RemoveAll(c.dataDir(i)))
		c.joinAsLearner(i, c.runWithKubeadmArgs)
	}
	c.expectOneCluster()
}

// TestKubeadmRestoreBesideMajority omits the member list only on the node that names only itself.
func TestKubeadmRestoreBesideMajority(t *testing.T) {
	c, restore := stoppedWithSnapshot(t, false)
	withList := func(i int) {
		restore(i, "--name", fmt.Sprint("m", i), "--initial-advertise-peer-urls", c.peerURL(i), c.listing(0, 1, 2))
	}
	restore(0)
	withList(1)
	withList(2)
	c.runWithKubeadmArgs(1, 2)
	c.members[0] = spawn(t, nil, c.kubeadmArgs(0)...)
	c.says(0, secondCluster)
	<-c.members[0].done
	withList(0)
	c.runWithKubeadmArgs(0)
	c.expectOneCluster()
}

// TestKubeadmRestoreOfSingleMembers starts three nodes that each name only themselves.
func TestKubeadmRestoreOfSingleMembers(t *testing.T) {
	c, restore := stoppedWithSnapshot(t, true)
	for i := range 3 {
		restore(i)
	}
	for i := range 3 {
		c.members[i] = spawn(t, nil, append(c.args(i), c.listing(i))...)
	}
	serving := 0
	for i := range 3 {
		if c.members[i].log.wait(readyLine, time.Minute) {
			serving++
		} else {
			c.says(i, secondCluster)
		}
	}
	if serving != 1 {
		t.Errorf("%d members are serving, want 1", serving)
	}
}

// TestKubeadmRestoreWhileRivalIsDown starts single members while the first restored member is stopped.
func TestKubeadmRestoreWhileRivalIsDown(t *testing.T) {
	c, restore := stoppedWithSnapshot(t, true)
	start := func(i int, want string, flags ...string) {
		t.Helper()
		c.members[i] = spawn(t, nil, append(append(c.args(i), c.listing(i)), flags...)...)
		if c.says(i, want); want != readyLine {
			<-c.members[i].done
		}
	}
	for i := range 3 {
		restore(i)
	}
	start(0, readyLine)
	start(1, secondCluster)
	c.halt(0)
	start(1, "an earlier start found")

	start(2, readyLine)
	c.putAt(2, "only in the later cluster")
	start(0, readyLine)
	c.says(2, "restored separately")
	<-c.members[2].done
	c.putAt(0, "the earlier cluster continues")
	c.halt(0)
	start(2, "an earlier start found")
	start(2, readyLine, "--force-new-cluster")
	if got, _ := dump(t, c.dial(2)); len(got) != 2 {
		t.Errorf("the member that yielded has %q, want the snapshot and its own write", got)
	}
}
