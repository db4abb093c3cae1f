package replica

import (
	"testing"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestAnchoredMemberIsOnlyAtItsAddress(t *testing.T) {
	t.Parallel()
	c := emptyCluster(t)
	c.tune = func(n *node) { n.opts.Anchored = func(uint64) bool { return true } }
	members := []Peer{{ID: 1, URLs: []string{urlOf(1)}}, {ID: 2, URLs: []string{urlOf(2)}}}
	for _, m := range members {
		c.create(m.ID, members, []uint64{1, 2}).start()
	}
	one, two := c.nodes[1], c.nodes[2]
	c.leader(1, 2)
	testkit.Check(t, two.kill())
	if one.r.peers.locate(2, two.r.run+1) {
		t.Error("a copy is accepted while the member is down")
	}
	testkit.Check(t, c.restart(two, two.fs))
	c.leader(1, 2)
}

func TestRejectionsAreForgottenWhenTheProcessIsAccepted(t *testing.T) {
	t.Parallel()
	r := newCluster(t, 1).nodes[1].r
	r.peers.noteVerdict(2, 20, "10.0.0.2:1", refusedBusy)
	r.peers.noteVerdict(2, 21, "10.0.0.4:1", refusedDuplicate)
	r.peers.noteVerdict(2, 22, "10.0.0.4:2", refusedBusy)
	r.peers.noteVerdict(2, 20, "10.0.0.2:2", verdictAccepted)
	if got := r.Rejections(); len(got) != 1 || got[0].Host != "10.0.0.4" || !got[0].Duplicate {
		t.Errorf("got %+v, want only the duplicate", got)
	}
}
