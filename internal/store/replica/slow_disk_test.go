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
				c, syncs := clusterWithDelays(t, 1, 2, 3)
				first := c.leader(1, 2, 3)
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

// clusterWithDelays starts a cluster in which each log sync of member id takes syncs[id].
func clusterWithDelays(t *testing.T, ids ...uint64) (*cluster, *[4]atomic.Int64) {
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
	var peers []Peer
	for _, id := range ids {
		peers = append(peers, Peer{ID: id, URLs: []string{urlOf(id)}})
	}
	for _, id := range ids {
		c.create(id, peers, ids).start()
	}
	return c, &syncs
}

// TestDiskStatus checks that only persistently slow syncs mark a disk as slow, and that an idle
// member notices when its disk has recovered. The time is simulated.
func TestDiskStatus(t *testing.T) {
	testkit.RandomWithFakeClock(t)
	synctest.Test(t, func(t *testing.T) {
		c, syncs := clusterWithDelays(t, 1, 2, 3)
		leader := c.leader(1, 2, 3)
		n := c.nodes[leader.id%3+1]
		after := func(d time.Duration, slow bool, what string) {
			t.Helper()
			<-time.After(d)
			if s := n.r.Status().Disk; s.SlowSince.IsZero() == slow {
				t.Fatalf("%s: the status is %+v", what, s)
			}
		}
		syncs[n.id].Store(int64(time.Second))
		c.put(leader, "one slow sync")
		<-time.After(500 * time.Millisecond)
		syncs[n.id].Store(0)
		after(slowDiskAfter+time.Second, false, "after one slow sync")

		syncs[n.id].Store(int64(200 * time.Millisecond))
		c.put(leader, "slow from now on")
		after(slowDiskAfter-time.Second, false, "before the delay has passed")
		after(3*time.Second, true, "with a slow disk")
		if s := n.r.Status().Disk; s.Sync < 190*time.Millisecond || s.Sync > 200*time.Millisecond {
			t.Errorf("the average of syncs of 200ms is %s", s.Sync)
		}
		if s := leader.r.Status().Disk; !s.SlowSince.IsZero() || s.Sync >= s.Limit {
			t.Errorf("the status of a fast disk is %+v", s)
		}

		syncs[n.id].Store(0)
		after(slowDiskAfter-time.Second, true, "shortly after the disk has recovered")
		after(3*time.Second, false, "after the disk has recovered")
		before := n.r.Status().Counters.Syncs
		after(2*diskProbeEvery, false, "while the cluster is idle")
		if now := n.r.Status().Counters.Syncs; now != before {
			t.Errorf("an idle member with a fast disk synced %d times", now-before)
		}

		syncs[n.id].Store(int64(slowDiskAfter + 2*time.Second))
		c.put(leader, "hanging")
		after(slowDiskAfter+time.Second, true, "while a sync hangs")
		syncs[n.id].Store(0)
		c.put(n, "after")
	})
}

// TestDiskOfSoleMember checks that a sole member neither rates nor probes its disk.
func TestDiskOfSoleMember(t *testing.T) {
	testkit.RandomWithFakeClock(t)
	synctest.Test(t, func(t *testing.T) {
		c, syncs := clusterWithDelays(t, 1)
		n := c.leader(1)
		syncs[1].Store(int64(200 * time.Millisecond))
		c.put(n, "slow")
		before := n.r.Status().Counters.Syncs
		<-time.After(2 * slowDiskAfter)
		if s := n.r.Status(); !s.Disk.SlowSince.IsZero() || s.Counters.Syncs != before {
			t.Errorf("the status is %+v after %d more syncs", s.Disk, s.Counters.Syncs-before)
		}
	})
}
