package replica

import (
	"fmt"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestHeldLog: the log stays for whoever copies it, and the machine is not made to flush again and again because of that.
func TestHeldLog(t *testing.T) {
	c := newCluster(t, 1)
	n := c.leader(1)
	c.put(n, "first")
	settle := func() { // the status reports an entry only after its put has returned
		testkit.Until(c.t, "the status is current", func() bool { return n.r.Status().Applied >= n.ledger.State().Applied })
	}
	settle()
	held := n.r.Status().Applied
	n.r.Hold(t, Hold{After: held})
	big := string(make([]byte, 8<<10))
	write := func(round string) {
		for i := range 100 {
			c.put(n, fmt.Sprint(round, i, big))
		}
	}
	flushes := func() int {
		n.ledger.mu.Lock()
		defer n.ledger.mu.Unlock()
		return n.ledger.flushes
	}
	write("a")
	testkit.Until(c.t, "something is durable", func() bool { return n.ledger.State().Durable > held })
	before := flushes()
	write("b")
	if more := flushes() - before; more > 1 { // one may have been under way
		t.Errorf("%d flushes for 800 KiB, none of which lets the log be cut", more)
	}
	settle()
	entries, ok, err := n.r.AppliedAfter(held, 1<<30)
	if err != nil || !ok || len(entries) != 200 || entries[0].Index != held+1 {
		t.Fatalf("%d entries, %v, %v", len(entries), ok, err)
	}
	n.r.Hold(t, Hold{})
	testkit.Until(c.t, "the log is cut", func() bool { return n.r.Status().First > held+1 })
	if _, ok, err := n.r.AppliedAfter(held, 1); ok || err != nil {
		t.Errorf("entries that were cut: %v, %v", ok, err)
	}
}
