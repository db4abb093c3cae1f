package replica

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"holdfast.dev/holdfast/internal/base/diskspace"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// steadyCluster starts n members, of which the first is the leader and stays the leader on a busy
// machine.
func steadyCluster(t *testing.T, n int, tune func(*node)) (*cluster, *node) {
	c := emptyCluster(t)
	c.tune = func(n *node) {
		n.opts.ElectionTicks = 10_000
		tune(n)
	}
	var members []Peer
	var voters []uint64
	for id := range uint64(n) {
		members, voters = append(members, Peer{ID: id + 1, URLs: []string{urlOf(id + 1)}}), append(voters, id+1)
	}
	for _, id := range voters {
		c.create(id, members, voters).start()
	}
	lead := c.nodes[1]
	for _, id := range voters[1:] {
		testkit.Until(t, "the members are connected", func() bool { return lead.r.peers.link(id) != nil && c.nodes[id].r.peers.link(1) != nil })
	}
	if err := lead.r.onLoop(c.ctx, func() { lead.r.member.Campaign() }); err != nil {
		t.Fatal(err)
	}
	return c, c.leader(1)
}

// overflow writes twice as much as the log retains, and lets the leader trim its log.
func (c *cluster) overflow(lead *node) {
	c.t.Helper()
	for i, at := 0, lead.ledger.State().Applied; i < 16; i++ {
		c.put(lead, fmt.Sprint(at, i, strings.Repeat("x", 32<<10)))
	}
	c.trim(lead)
}

func (c *cluster) trim(n *node) {
	c.t.Helper()
	done := make(chan struct{})
	if err := n.r.onLoop(c.ctx, func() {
		n.r.trimLog()
		n.r.onAppender(func() error { close(done); return nil })
	}); err != nil {
		c.t.Fatal(err)
	}
	<-done
}

func (r *Replica) holders() int { return len(r.holds.current(r.o.Clock.Now())) }

func TestLogIsHeldUntilReceiverHasCaughtUp(t *testing.T) {
	t.Parallel()
	for _, kind := range []ChangeKind{AddVoter, AddLearner} {
		staging, transferred, caughtUp := make(chan struct{}, 8), make(chan struct{}), make(chan struct{})
		endTransfer, catchUp := sync.OnceFunc(func() { close(transferred) }), sync.OnceFunc(func() { close(caughtUp) })
		var installed atomic.Bool
		c, lead := steadyCluster(t, 2, func(n *node) {
			if n.id != 3 {
				return
			}
			n.hook = func(step string) {
				if step == "stage" {
					staging <- struct{}{}
					<-transferred
				}
				installed.CompareAndSwap(false, step == "install")
			}
			n.store.FS = errorfs.Wrap(n.fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
				if installed.Load() && op.Kind == errorfs.OpFileSyncData && strings.Contains(op.Path, layout.Log) {
					<-caughtUp // the entries after the snapshot arrive slowly
				}
				return nil
			}))
		})
		t.Cleanup(func() { endTransfer(); catchUp() })
		if err := lead.r.ProposeConf(c.ctx, ledgerChange(kind, Peer{ID: 3, URLs: []string{urlOf(3)}, Learner: kind == AddLearner})); err != nil {
			t.Fatal(err)
		}
		c.overflow(lead)
		joiner := c.create(3, nil, nil).start()
		<-staging
		pinned := lead.ledger.State().Applied
		for _, next := range []func(){endTransfer, catchUp} {
			c.overflow(lead)
			if first, _ := lead.r.log.FirstIndex(); first > pinned+1 {
				t.Fatalf("the log begins at entry %d, but the receiver needs entry %d", first, pinned+1)
			}
			next()
			testkit.Until(t, "the snapshot is installed", func() bool { return lead.r.Status().Counters.SnapshotsSent > 0 })
		}
		c.converge(1, 3)
		testkit.Until(t, "the log is trimmed", func() bool { return lead.r.holders() == 0 && lead.r.Status().First > pinned+1 })
		if n := joiner.r.Status().Counters.SnapshotsTaken; n != 1 {
			t.Errorf("the receiver installed %d snapshots, want 1", n)
		}
	}
}

func TestFailedTransferReleasesLog(t *testing.T) {
	t.Parallel()
	staging, failed := make(chan struct{}, 1), make(chan struct{})
	c, lead := steadyCluster(t, 1, func(n *node) {
		n.hook = func(step string) {
			if step == "stage" {
				staging <- struct{}{}
				<-failed
			}
		}
	})
	defer close(failed)
	if err := lead.r.ProposeConf(c.ctx, ledgerChange(AddLearner, Peer{ID: 2, URLs: []string{urlOf(2)}, Learner: true})); err != nil {
		t.Fatal(err)
	}
	c.create(2, nil, nil).start()
	<-staging
	if n := lead.r.holders(); n != 1 {
		t.Errorf("%d holds during a transfer, want 1", n)
	}
	c.net.isolate(2, 1)
	testkit.Until(t, "the hold is released", func() bool { return lead.r.holders() == 0 })
}

func TestSenderStopsWhileReceiverHangs(t *testing.T) {
	t.Parallel()
	installing, resume := make(chan struct{}, 1), make(chan struct{})
	c, lead := steadyCluster(t, 1, func(n *node) {
		n.hook = func(step string) {
			if step == "install" {
				installing <- struct{}{}
				<-resume
			}
		}
	})
	defer close(resume)
	if err := lead.r.ProposeConf(c.ctx, ledgerChange(AddLearner, Peer{ID: 2, URLs: []string{urlOf(2)}, Learner: true})); err != nil {
		t.Fatal(err)
	}
	c.create(2, nil, nil).start()
	<-installing
	lead.cancel()
	select {
	case <-lead.ended:
		lead.cancel = nil
	case <-c.ctx.Done():
		t.Fatal("the sender is still running, want it to abandon the transfer")
	}
}

func TestTransferForRepairOutlastsItsRequest(t *testing.T) {
	t.Parallel()
	staging, transferred := make(chan struct{}, 8), make(chan struct{})
	c, lead := steadyCluster(t, 2, func(n *node) {
		n.hook = func(step string) {
			if step == "stage" {
				staging <- struct{}{}
				<-transferred
			}
		}
	})
	corrupt := c.nodes[2]
	c.put(corrupt, "before the repair")
	corrupt.r.Repair(storage.ErrCorrupt, false)
	<-staging
	corrupt.r.Hold(repairHolder{}, Hold{}) // the next request moves this hold
	c.overflow(lead)
	c.converge(1, 2)
	c.trim(corrupt)
	close(transferred)
	testkit.Until(t, "the state is repaired", func() bool { return corrupt.r.Status().Counters.Repairs == 1 })
	if len(staging) > 0 {
		t.Errorf("the repair needed %d transfers, want 1", 1+len(staging))
	}
}

// freeSpace is a file system that reports the given free space.
type freeSpace struct {
	vfs.FS
	bytes *atomic.Uint64
}

func (f freeSpace) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{AvailBytes: f.bytes.Load(), TotalBytes: 1 << 40}, nil
}

func TestLimitsOfHold(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		segment, extra int64 // the size of one of the held segments, and Hold.ExtraBytes
		free           uint64
		reserve        int64
		age            time.Duration
		held           bool
	}{
		"within the limits": {segment: 500 << 20, free: 1 << 30, held: true},
		"too large":         {segment: 600 << 20, free: 1 << 40},
		"a large state":     {segment: 600 << 20, extra: 100 << 20, free: 1 << 40, held: true},
		"little free space": {segment: 100 << 20, extra: 1 << 30, free: 128 << 20},
		"a large reserve":   {segment: 300 << 20, free: 2300 << 20, reserve: 2 << 30},
		"a silent holder":   {free: 1 << 40, age: 2 * time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			var free atomic.Uint64
			free.Store(test.free)
			c, n := steadyCluster(t, 1, func(n *node) {
				n.store.Space, n.store.ReserveBytes = diskspace.New(freeSpace{n.fs, &free}, dataDir), test.reserve
			})
			n.r.Hold(t, Hold{After: 1, ExtraBytes: test.extra, For: time.Hour})
			n.r.Hold(t, Hold{After: 1, For: time.Hour})
			c.overflow(n)
			n.r.log.mu.Lock()
			n.r.log.segments[1].allocated = test.segment
			n.r.log.mu.Unlock()
			n.r.holds.mu.Lock()
			h := n.r.holds.by[t]
			n.r.holds.by[t] = hold{h.Hold, h.at.Add(-test.age)}
			n.r.holds.mu.Unlock()
			c.trim(n)
			if _, held, err := n.r.AppliedAfter(1, 1); held != test.held || err != nil {
				t.Errorf("the log is held: %v, %v; want %v", held, err, test.held)
			}
		})
	}
}
