package replica

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestEpoch: the member that goes on alone had not heard yet that another one had joined. That one comes back as the leader of a majority
// of the old cluster, and is refused by its epoch, whoever dials; a member that joins the new cluster is not.
func TestEpoch(t *testing.T) {
	c := newCluster(t, 3)
	c.put(c.leader(1, 2, 3), "a")
	c.converge(1, 2, 3)
	c.net.isolate(1, 2, 3, 4)
	lead := c.leader(2, 3)
	if err := lead.r.ProposeConf(c.ctx, ledgerChange(AddVoter, Peer{ID: 4, URLs: []string{urlOf(4)}})); err != nil {
		t.Fatal(err)
	}
	c.create(4, nil, nil).start()
	c.put(c.nodes[4], "only the others have it")
	for _, n := range c.nodes {
		if err := n.kill(); err != nil {
			t.Fatal(err)
		}
	}
	c.net.heal()
	sole := c.nodes[1]
	c.opened = func(s *Store) {
		if err := s.Force([]Change{ledgerChange(Remove, Peer{ID: 2}), ledgerChange(Remove, Peer{ID: 3})}); err != nil {
			t.Fatal(err)
		}
	}
	if err := c.restart(sole, sole.fs); err != nil {
		t.Fatal(err)
	}
	c.opened = nil
	c.put(c.leader(1), "alone")
	if term := sole.r.Status().Term; epochOf(term) != 1 {
		t.Errorf("it goes on in term %d", term)
	}
	for id := uint64(2); id <= 4; id++ {
		if err := c.restart(c.nodes[id], c.nodes[id].fs); err != nil {
			t.Fatal(err)
		}
	}
	for id := uint64(2); id <= 4; id++ {
		if err := <-c.nodes[id].ended; !errors.Is(err, ErrRemoved) {
			t.Errorf("member %d of the old cluster ended with %v", id, err)
		}
		c.nodes[id].cancel = nil
	}
	if err := sole.r.ProposeConf(c.ctx, ledgerChange(AddVoter, Peer{ID: 5, URLs: []string{urlOf(5)}})); err != nil {
		t.Fatal(err)
	}
	five := c.create(5, nil, nil).start()
	c.put(five, "joined")
	if err := c.restartClean(five); err != nil {
		t.Fatal(err)
	}
	c.put(five, "joined for good")
	c.converge(1, 5)
	if sole.ledger.has("only the others have it") {
		t.Error("the old cluster has reached the new one")
	}
}

// TestCompareEpochs: who has no term yet is no stranger, and two that were each forced to go on without the other do not end each other.
func TestCompareEpochs(t *testing.T) {
	for _, c := range []struct {
		own, theirs uint64
		removed     bool
		want        verdict
		ends        bool
	}{
		{0, 1 << epochShift, false, verdictAccepted, false},
		{1 << epochShift, 0, false, verdictAccepted, false},
		{7, 9, false, verdictAccepted, false},
		{1<<epochShift + 1, 1<<epochShift + 5, false, verdictAccepted, false},
		{1 << epochShift, 1<<epochShift - 1, false, refusedRemoved, false},
		{9, 1 << epochShift, false, refusedBusy, true},
		{1 << epochShift, 2 << epochShift, true, refusedBusy, false},
	} {
		r := emptyCluster(t).create(1, []Peer{{ID: 1}, {ID: 2}}, []uint64{1, 2}).r
		r.term.Store(c.own)
		r.peers.removed[2] = c.removed
		got, ends := r.peers.compareEpochs(2, c.theirs), false
		select {
		case <-r.stop:
			ends = true
		default:
		}
		if got != c.want || ends != c.ends {
			t.Errorf("%+v: %v, ends: %v", c, got, ends)
		}
	}
}

// A forced member learns which peers it has removed only when it applies the forced entries.
func TestForcedMemberIgnoresRemovalDuringReplay(t *testing.T) {
	c := newCluster(t, 3)
	c.put(c.leader(1, 2, 3), "a")
	c.converge(1, 2, 3)
	for _, n := range c.nodes {
		if err := n.kill(); err != nil {
			t.Fatal(err)
		}
	}
	c.opened = func(s *Store) {
		if err := s.Force([]Change{ledgerChange(Remove, Peer{ID: 2}), ledgerChange(Remove, Peer{ID: 3})}); err != nil {
			t.Fatal(err)
		}
	}
	sole, replay := c.nodes[1], make(chan struct{})
	sole.hook = func(string) { <-replay }
	if err := c.restart(sole, sole.fs); err != nil {
		t.Fatal(err)
	}
	stopsFor := func(peer uint64) bool {
		sole.r.peers.haltOnFatalVerdict(peer, refusedRemoved)
		select {
		case <-sole.r.stop:
			return true
		default:
			return false
		}
	}
	stopped := stopsFor(2)
	close(replay)
	if stopped {
		t.Fatal("a removed peer stopped the member during the replay")
	}
	c.put(c.leader(1), "alone")
	if stopsFor(2) {
		t.Fatal("a removed peer stopped the member after the replay")
	}
	if !stopsFor(4) {
		t.Fatal("after the replay, the member ignored the verdict of a peer that it had not removed")
	}
	if err := sole.kill(); !errors.Is(err, ErrRemoved) {
		t.Errorf("the member exited with %v, want %v", err, ErrRemoved)
	}
}

// The forced member may be a clone, and its previous peers may be production.
func TestForcedMemberDialsNoRemovedPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		c.put(c.leader(1, 2, 3), "a")
		c.converge(1, 2, 3)
		for _, n := range c.nodes {
			testkit.Check(t, n.kill())
		}
		var dials atomic.Int32
		sole, replay := c.nodes[1], make(chan struct{})
		sole.hook = func(string) { <-replay }
		c.opened = func(s *Store) {
			testkit.Check(t, s.Force([]Change{ledgerChange(Remove, Peer{ID: 2}), ledgerChange(Remove, Peer{ID: 3})}))
			sole.opts.Dial = func(context.Context, uint64, string) (net.Conn, error) {
				dials.Add(1)
				return nil, errors.New("unreachable")
			}
		}
		testkit.Check(t, c.restart(sole, sole.fs))
		synctest.Wait()
		close(replay)
		c.put(c.leader(1), "alone")
		if n := dials.Load(); n > 0 {
			t.Errorf("the forced member has dialed its previous peers %d times", n)
		}
	})
}

// A forced member whose state is corrupt dials all peers that it knows, to get an intact state.
func TestStalledForcedMemberStopsNoPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2)
		c.put(c.leader(1, 2), "a")
		c.converge(1, 2)
		clone, original := c.nodes[1], c.nodes[2]
		testkit.Check(t, errors.Join(clone.kill(), original.kill()))
		c.opened = func(*Store) {
			original.opts.Dial = func(context.Context, uint64, string) (net.Conn, error) { return nil, errors.New("unreachable") }
		}
		testkit.Check(t, c.restart(original, original.fs))

		replay, dialed := make(chan struct{}), make(chan struct{}, 100)
		defer close(replay)
		clone.hook = func(string) { <-replay }
		c.opened = func(s *Store) {
			testkit.Check(t, s.Force([]Change{ledgerChange(Remove, Peer{ID: 2})}))
			dial := clone.opts.Dial
			clone.opts.Dial = func(ctx context.Context, to uint64, url string) (net.Conn, error) {
				dialed <- struct{}{}
				return dial(ctx, to, url)
			}
		}
		testkit.Check(t, c.restart(clone, clone.fs))
		clone.r.repair.stalled.Store(true)
		for range 3 {
			<-dialed
		}
		synctest.Wait()
		select {
		case err := <-original.ended:
			original.cancel = nil
			t.Errorf("the member of the original cluster has exited: %v", err)
		default:
		}
	})
}
