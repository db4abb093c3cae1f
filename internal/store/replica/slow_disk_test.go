package replica

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestSlowDisk: within five election timeouts a leader with a slow disk hands over, unless that would not help. The time is simulated; a tick is
// 10 ms.
func TestSlowDisk(t *testing.T) {
	testkit.RandomWithFakeClock(t)
	const ms = time.Millisecond
	for name, x := range map[string]struct {
		syncs [3]time.Duration // of the leader, and of the others
		moves bool
	}{
		"slow":                  {[3]time.Duration{11 * ms, ms, ms}, true},
		"very slow":             {[3]time.Duration{200 * ms, ms, ms}, true},
		"hanging":               {[3]time.Duration{20 * time.Second, ms, ms}, true},
		"slower, but fast":      {[3]time.Duration{3 * ms, ms, ms}, false},
		"all are slow":          {[3]time.Duration{31 * ms, 31 * ms, 31 * ms}, false},
		"the majority needs it": {[3]time.Duration{31 * ms, ms, 47 * ms}, false},
		"a follower is slow":    {[3]time.Duration{ms, 47 * ms, ms}, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var syncs [4]atomic.Int64
				c := emptyCluster(t)
				c.tune = func(n *node) {
					n.store.FS = errorfs.Wrap(n.fs, errorfs.InjectorFunc(func(o errorfs.Op) error {
						if o.Kind == errorfs.OpFileSyncData && strings.HasSuffix(o.Path, segmentSuffix) {
							<-time.After(time.Duration(syncs[n.id].Load()))
						}
						return nil
					}))
				}
				ids := []uint64{1, 2, 3}
				var peers []Peer
				for _, id := range ids {
					peers = append(peers, Peer{ID: id, URLs: []string{urlOf(id)}})
				}
				for _, id := range ids {
					c.create(id, peers, ids).start()
				}
				first := c.leader(ids...)
				c.put(first, "before")
				for i, d := range x.syncs {
					syncs[(first.id-1+uint64(i))%3+1].Store(int64(d))
				}
				other := c.nodes[first.id%3+1]
				for i := range 100 {
					first.desk.start(fmt.Sprint("w", i))
					first.r.Wake()
					<-time.After(5 * ms)
				}
				if now := other.r.Status().Leader; now == 0 || (now != first.id) != x.moves {
					t.Errorf("the leader was %d and is %d", first.id, now)
				}
				c.put(other, "after")
			})
		})
	}
}
