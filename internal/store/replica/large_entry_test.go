// The race detector spends minutes on the shadow memory for the copies of a 70 MiB entry.

//go:build !race

package replica

import (
	"context"
	"runtime/debug"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// An entry that exceeds the limits of links and queues reaches all members, and later writes succeed.
func TestLargeEntryPassesEveryLink(t *testing.T) {
	testkit.Slow(t)
	defer debug.SetGCPercent(debug.SetGCPercent(10)) // reusing large buffers is cheaper than faulting in new ones
	c := emptyCluster(t)
	ctx, cancel := context.WithTimeout(t.Context(), 4*testkit.Patience) // on a busy machine, the copies outlast the cluster's usual deadline
	defer cancel()
	c.ctx = ctx
	c.tune = func(n *node) { n.opts.Tick = 300 * time.Millisecond } // as for members on busy hosts: a smaller one is over before 70 MB are copied
	members := []Peer{{ID: 1, URLs: []string{urlOf(1)}}, {ID: 2, URLs: []string{urlOf(2)}}, {ID: 3, URLs: []string{urlOf(3)}}}
	for _, m := range members {
		c.create(m.ID, members, []uint64{1, 2, 3}).start()
	}
	lead := c.leader(1, 2, 3)
	var follower *node
	for _, n := range c.nodes {
		if n != lead {
			follower = n
		}
	}
	large := strings.Repeat("x", 70<<20)
	for !follower.ledger.has(large) { // an election drops a forwarded proposal, and a starved machine causes elections
		term, answer := follower.r.Status().Term, follower.desk.start(large)
		testkit.Until(c.t, "the proposal is answered or the term changes", func() bool { return len(answer) > 0 || follower.r.Status().Term != term })
	}
	c.put(lead, "behind it")
	for id, n := range c.nodes {
		testkit.Until(c.t, "the member has applied the next entry", func() bool { return n.ledger.has("behind it") })
		if !n.ledger.has(large) {
			t.Errorf("member %d lacks the large entry", id)
		}
	}
}
