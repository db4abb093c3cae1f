package replica

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// damage has a member's machine refuse everything from now on, as one does whose tables do not verify.
func (m *ledger) damage() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.failing = fmt.Errorf("table 7: %w", storage.ErrCorrupt)
}

// writeAlong has a member write until stop is called, which returns what was acknowledged.
func (c *cluster) writeAlong(n *node) (stop func() []string) {
	ctx, cancel := context.WithCancel(c.ctx)
	var written []string
	var wait sync.WaitGroup
	wait.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			id := fmt.Sprint("along", i)
			if n.desk.propose(ctx, id) == nil {
				written = append(written, id)
			}
		}
	})
	return func() []string {
		cancel()
		wait.Wait()
		return written
	}
}

// A member to whose state nothing can be applied gets a new one, leader or not, while others write. Nothing that was acknowledged is lost.
func TestRepair(t *testing.T) {
	for _, leads := range []bool{false, true} {
		t.Run(fmt.Sprint("leader ", leads), func(t *testing.T) {
			c := newCluster(t, 3)
			hurt := c.leader(1, 2, 3)
			for i := range 20 {
				c.put(hurt, fmt.Sprint("first", i))
			}
			if !leads {
				hurt = c.nodes[hurt.id%3+1]
			}
			writer := c.nodes[hurt.id%3+1]
			stop := c.writeAlong(writer)
			hurt.ledger.damage()
			testkit.Until(c.t, "the state is repaired", func() bool { return hurt.r.Status().Counters.Repairs == 1 })
			written := stop()
			if s := hurt.r.Status(); s.Stalled || !s.RepairSince.IsZero() {
				t.Error("the repair is over, but Status does not say so")
			}
			c.put(hurt, "afterwards")
			c.converge(1, 2, 3)
			for _, id := range written {
				if !hurt.ledger.has(id) {
					t.Errorf("%s was acknowledged and is gone", id)
				}
			}
			ctx, cancel := context.WithTimeout(c.ctx, 10*time.Second)
			defer cancel()
			if _, err := hurt.r.ReadIndex(ctx); err != nil {
				t.Errorf("a read after the repair: %v", err)
			}
			if err := c.restartClean(hurt); err != nil {
				t.Fatalf("the repaired member does not start again: %v", err)
			}
			c.put(hurt, "after a restart")
			c.converge(1, 2, 3)
		})
	}
}

// A state of which a part is damaged is applied to until the new one is there, which is brought up to date from the log.
func TestRepairWhileApplying(t *testing.T) {
	c := newCluster(t, 3)
	lead := c.leader(1, 2, 3)
	hurt := c.nodes[lead.id%3+1]
	stop := c.writeAlong(lead)
	for i := range 5 {
		if !hurt.r.Repair(storage.ErrCorrupt, false) {
			t.Fatal("a member of three says that it is alone")
		}
		testkit.Until(c.t, "the state is repaired", func() bool { return hurt.r.Status().Counters.Repairs == uint64(i+1) })
	}
	if n := len(stop()); n == 0 {
		t.Error("nothing was written meanwhile")
	}
	c.converge(1, 2, 3)
	if hurt.ledger.dups > 0 {
		t.Errorf("%d batches were applied twice", hurt.ledger.dups)
	}
}

// A member whose state does not open starts without one. It is half of a cluster of two: its vote and its log are needed.
func TestRepairAtStart(t *testing.T) {
	c := newCluster(t, 2)
	hurt := c.nodes[3-c.leader(1, 2).id]
	for i := range 30 {
		c.put(hurt, fmt.Sprint("first", i))
	}
	if err := hurt.kill(); err != nil {
		t.Fatal(err)
	}
	hurt.loseState = true
	if err := c.restart(hurt, hurt.fs); err != nil {
		t.Fatal(err)
	}
	if !hurt.r.Repair(storage.ErrCorrupt, true) {
		t.Fatal("a member without a state says that it is alone")
	}
	testkit.Until(c.t, "the state is repaired", func() bool { return hurt.r.Status().Counters.Repairs == 1 })
	c.put(hurt, "afterwards")
	c.converge(1, 2)
	hurt.loseState = false
	if err := c.restartClean(hurt); err != nil {
		t.Fatal(err)
	}
	c.put(hurt, "after a restart")
	c.converge(1, 2)
}

// Where no other member has a good state, and where there is none, the fault ends the member.
func TestNoRepair(t *testing.T) {
	for _, n := range []int{1, 2} {
		t.Run(fmt.Sprint(n, " members"), func(t *testing.T) {
			testkit.RandomWithFakeClock(t)
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, n)
				all := []uint64{1, 2}[:n]
				lead := c.leader(all...)
				for _, id := range all {
					c.nodes[id].ledger.damage()
				}
				lead.desk.start("lost?")
				for _, id := range all {
					select {
					case err := <-c.nodes[id].ended:
						c.nodes[id].cancel = nil
						if !errors.Is(err, storage.ErrCorrupt) {
							t.Errorf("member %d exited with %v, want a corruption error", id, err)
						}
						if hint := fault.From(err).Hint; n > 1 && !(strings.Contains(hint, "keep the data directory") && strings.Contains(hint, "holdfast restore")) {
							t.Errorf("member %d has the hint %q, want it to keep the files and name the restore", id, hint)
						}
					case <-c.ctx.Done():
						t.Fatalf("member %d goes on: %+v", id, c.nodes[id].r.Status())
					}
				}
			})
		})
	}
}

// A crash at each step of a repair: the member has the damaged state or the new one, and its log and vote in both cases.
func TestCrashAtEachStepOfARepair(t *testing.T) {
	c := newCluster(t, 3)
	hurt := c.nodes[c.leader(1, 2, 3).id%3+1]
	for i := range 40 {
		c.put(hurt, fmt.Sprint("first", i, strings.Repeat("x", 2<<10)))
	}
	c.converge(1, 2, 3)
	if err := hurt.kill(); err != nil {
		t.Fatal(err)
	}
	var mu sync.Mutex
	var clones []*vfs.MemFS
	var steps []string
	hurt.wrap = func(fs vfs.FS) vfs.FS {
		mem := hurt.fs
		return errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
			switch op.Kind {
			case errorfs.OpFileSync, errorfs.OpFileSyncData, errorfs.OpRename, errorfs.OpRemove, errorfs.OpRemoveAll:
				clone := mem.CrashClone(vfs.CrashCloneCfg{})
				mu.Lock()
				defer mu.Unlock()
				clones, steps = append(clones, clone), append(steps, fmt.Sprintf("%v %s", op.Kind, op.Path))
			}
			return nil
		}))
	}
	if err := c.restart(hurt, hurt.fs); err != nil {
		t.Fatal(err)
	}
	c.put(hurt, "second")
	mu.Lock()
	from := len(clones)
	mu.Unlock()
	hurt.ledger.damage()
	hurt.desk.start("third")
	testkit.Until(c.t, "the state is repaired", func() bool { return hurt.r.Status().Counters.Repairs == 1 })
	c.converge(1, 2, 3)
	if err := hurt.kill(); err != nil {
		t.Fatal(err)
	}
	hurt.wrap = nil
	mu.Lock()
	defer mu.Unlock()
	stages, marked := map[uint64]int{}, 0
	others := []uint64{hurt.id%3 + 1, (hurt.id+1)%3 + 1}
	for i, clone := range clones[from:] {
		// The disk is an older one than the member's peers remember, unless the leader is a new one.
		to := others[0] + others[1] - c.leader(others...).id
		if err := c.nodes[others[0]].r.TransferLeader(c.ctx, to); err != nil {
			t.Fatal(err)
		}
		if err := c.restart(hurt, clone); err != nil {
			t.Fatalf("crash before %s: %v", steps[from+i], err)
		}
		stages[hurt.opened]++
		if hurt.r.store.MarkedCorrupt() {
			marked++
			if hurt.opened != 1 {
				t.Errorf("crash before %s: the new state counts as damaged", steps[from+i])
			}
		}
		if hurt.opened == 1 { // the damage is still there
			hurt.ledger.damage()
		}
		c.put(c.nodes[hurt.id%3+1], fmt.Sprint("after crash ", i))
		c.converge(1, 2, 3)
		if err := hurt.kill(); err != nil {
			t.Fatal(err)
		}
	}
	if stages[1] == 0 || stages[2] == 0 || marked == 0 {
		t.Errorf("not every stage was met: %v, %d with the damage noted", stages, marked)
	}
}

// replayedState is a received state onto which the whole log has been replayed.
type replayedState struct{ Staged }

func (replayedState) State() State { return State{Applied: math.MaxUint64} }

func TestReplacementIsRefusedOnceLogIsTrimmedBeyondIt(t *testing.T) {
	t.Parallel()
	c, lead := steadyCluster(t, 3, func(*node) {})
	follower := c.nodes[2]
	c.overflow(lead)
	c.converge(1, 2, 3)
	c.trim(follower)
	last, _ := follower.r.log.LastIndex()
	rec := &received{staged: replayedState{}, head: snapshotHead{term: 1, position: position{1, 1}}, done: make(chan error, 1)}
	err := follower.r.offer(rec, func() { follower.r.replaceState(rec) })
	if now, _ := follower.r.log.LastIndex(); !errors.Is(err, errNotNeeded) || now < last {
		t.Fatalf("got %v and a log up to entry %d, want a refusal and the entries up to %d", err, now, last)
	}
	c.put(lead, "after the refusal")
	c.converge(1, 2, 3)
}

func TestPausedMemberSendsItsStateLater(t *testing.T) {
	t.Parallel()
	c, lead := steadyCluster(t, 2, func(*node) {})
	for _, paused := range []bool{true, false} {
		testkit.Check(t, lead.r.onLoop(c.ctx, func() { lead.r.repair.paused = paused }))
		// The caller needs no state, so it refuses the transfer that an unpaused member begins.
		if _, err := c.nodes[2].r.Call(c.ctx, lead.id, methodState, []byte{0}); errors.Is(err, errSending) != paused {
			t.Errorf("paused = %t: got %v, want %q only while the member is paused", paused, err, errSending)
		}
	}
}

// stalledConn stops writing at the header of a snapshot, like a connection to a frozen receiver.
type stalledConn struct {
	net.Conn
	stall func() bool
}

func (c stalledConn) Write(b []byte) (int, error) {
	if t, _, err := readFrame(bytes.NewReader(b), maxSnapshotHead); err == nil && t == frameSnapshot && c.stall() {
		_, err = c.Read(make([]byte, 1)) // the receiver is silent, so this waits for Close or the deadline
		return 0, err
	}
	return c.Conn.Write(b)
}

func TestInstallationInterruptsOutgoingSnapshot(t *testing.T) {
	t.Parallel()
	var stalled atomic.Bool
	c, lead := steadyCluster(t, 3, func(n *node) {
		dial := n.opts.Dial
		n.opts.Dial = func(ctx context.Context, to uint64, url string) (net.Conn, error) {
			conn, err := dial(ctx, to, url)
			return stalledConn{conn, func() bool { return !stalled.Swap(true) }}, err
		}
	})
	c.put(lead, "before")
	c.converge(1, 2, 3)
	sender, sent := c.nodes[2], make(chan error, 1)
	testkit.Check(t, sender.r.onLoop(c.ctx, func() {
		sender.r.startSending(sender.r.beginSending(3), sender.r.member.term, false, func(err error) { sent <- err })
	}))
	testkit.Until(t, "the transfer stalls", stalled.Load)
	sender.ledger.damage()
	c.put(lead, "after")
	if err := <-sent; !errors.Is(err, errStateReplaced) {
		t.Fatalf("got %v, want %v", err, errStateReplaced)
	}
	testkit.Until(t, "the state is repaired", func() bool { return sender.r.Status().Counters.Repairs == 1 })
	c.converge(1, 2, 3)
	sender.r.peers.mu.Lock()
	defer sender.r.peers.mu.Unlock()
	if err := sender.r.peers.sends.Err(); err != nil {
		t.Errorf("the new state cannot be sent: %v", err)
	}
}

// lostOrder records the first byte of each lost batch.
type lostOrder struct {
	Source
	order []byte
}

func (s *lostOrder) Lost(data []byte, _ error) { s.order = append(s.order, data[0]) }

func TestPendingBatchesAreReturnedOldestFirst(t *testing.T) {
	const batches = 50
	source := new(lostOrder)
	r := &Replica{o: Options{Source: source}, pending: map[uint64]pendingBatch{}}
	for ticket := range uint64(batches) {
		r.pending[ticket] = pendingBatch{data: []byte{byte(ticket)}}
	}
	r.failWaiters()
	if len(source.order) != batches || !slices.IsSorted(source.order) {
		t.Errorf("the batches were returned in the order %v, want all %d in the order of their tickets", source.order, batches)
	}
}
