package replica

import (
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestIdleTicks: a sole member without work ticks less often, and an event restores the usual
// rate. A member with a peer never ticks less often.
func TestIdleTicks(t *testing.T) {
	t.Parallel()
	const tick = 10 * time.Millisecond
	run := func(members ...Peer) (*cluster, *node, chan time.Duration, chan time.Time) {
		c := emptyCluster(t)
		periods, fire := make(chan time.Duration, 1), make(chan time.Time)
		c.tune = func(n *node) {
			n.opts.NextTick = func(period time.Duration) <-chan time.Time {
				select {
				case <-periods:
				default:
				}
				periods <- period
				return fire
			}
		}
		n := c.create(1, members, []uint64{1}).start()
		<-periods
		fire <- time.Time{} // the first iteration completes the election
		<-periods
		c.put(c.leader(1), "a")
		return c, n, periods, fire
	}
	self := Peer{ID: 1, URLs: []string{urlOf(1)}}
	c, n, periods, fire := run(self)
	testkit.Until(c.t, "the ticks are slower", func() bool {
		fire <- time.Time{}
		return <-periods == idleTicks*tick
	})
	c.put(n, "b")
	if got := <-periods; got != tick {
		t.Errorf("the period after a proposal is %v", got)
	}
	_, _, periods, fire = run(self, Peer{ID: 2, URLs: []string{urlOf(2)}, Learner: true})
	for range 50 {
		fire <- time.Time{}
		if got := <-periods; got != tick {
			t.Fatalf("the period with a learner is %v", got)
		}
	}
}
