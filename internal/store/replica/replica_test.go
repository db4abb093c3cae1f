package replica

import (
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestSingleMember(t *testing.T) {
	c := newCluster(t, 1)
	n := c.leader(1)
	for i := range 50 {
		c.put(n, fmt.Sprint("a", i))
	}
	index, err := n.r.ReadIndex(c.ctx)
	if err != nil || index < 51 {
		t.Fatalf("ReadIndex = %d, %v", index, err)
	}
	if s := n.r.Status(); s.Counters.Inline == 0 || s.Counters.Syncs == 0 || s.Leader != 1 {
		t.Errorf("status %+v", s)
	}
	if err := n.kill(); err != nil {
		t.Fatal(err)
	}
	if err := c.restart(n, n.fs); err != nil {
		t.Fatal(err)
	}
	n = c.leader(1)
	if got := len(n.ledger.list()); got != 50 {
		t.Errorf("%d batches after a restart", got)
	}
	c.put(n, "more")
}

// TestIdleMemberStoresCommitIndex restarts one of three members after a power failure of all.
func TestIdleMemberStoresCommitIndex(t *testing.T) {
	c := newCluster(t, 3)
	c.put(c.leader(1, 2, 3), "revocation")
	c.converge(1, 2, 3)
	crashed := map[*node]*vfs.MemFS{}
	for _, n := range c.nodes {
		testkit.Until(t, "the commit index is on the disk", func() bool {
			idle := false
			err := n.r.onLoop(t.Context(), func() { idle = n.r.appending == 0 && n.r.log.unwrittenCommit() == 0 })
			return err == nil && idle
		})
		crashed[n] = n.fs.CrashClone(vfs.CrashCloneCfg{})
	}
	for _, n := range c.nodes {
		testkit.Check(t, n.kill())
	}
	for n, fs := range crashed {
		testkit.Check(t, c.restart(n, fs))
		testkit.Until(t, "a member without a quorum applies the last write", func() bool { return len(n.ledger.list()) == 1 })
		testkit.Check(t, n.kill())
	}
}

func TestSingleMemberCrash(t *testing.T) {
	c := newCluster(t, 1)
	for round := range 8 {
		n := c.leader(1)
		for i := range 23 {
			c.put(n, fmt.Sprint(round, "-", i))
		}
		crashed := n.fs.CrashClone(vfs.CrashCloneCfg{})
		if err := n.kill(); err != nil {
			t.Fatal(err)
		}
		if err := c.restart(n, crashed); err != nil {
			t.Fatal(err)
		}
		n = c.leader(1)
		if got := len(n.ledger.list()); got != 23*(round+1) {
			t.Fatalf("round %d: %d batches after a crash, %d were acknowledged", round, got, 23*(round+1))
		}
	}
}
