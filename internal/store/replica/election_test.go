package replica

import (
	"io"
	"slices"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// settle delivers all messages in a random order, without loss and without a tick. It calls each of
// the events at a random point.
func (s *sim) settle(events ...func()) {
	for {
		for _, x := range s.members {
			for s.collect(x); len(x.appends)+len(x.applies) > 0; {
				if len(x.appends) > 0 {
					s.append(x)
				} else {
					s.apply(x)
				}
			}
		}
		if len(events)+len(s.net) == 0 {
			return
		}
		i := s.rng.IntN(len(events) + len(s.net))
		if j := i - len(s.net); j >= 0 {
			events[j]()
			events = slices.Delete(events, j, j+1)
			continue
		}
		m := s.net[i].(*pb.Message)
		s.net = slices.Delete(s.net, i, i+1)
		if to := s.members[m.GetTo()-1]; !to.cut && !s.members[m.GetFrom()-1].cut {
			if err := to.m.Step(m); err != nil {
				s.t.Fatal(err)
			}
		}
	}
}

// newLedSim returns n members, of which member 1 leads term 2. A random member may lack an entry.
func newLedSim(t *testing.T, n int, seed uint64) *sim {
	s := newSim(t, n, seed, io.Discard)
	first := s.members[0]
	s.settle(first.m.Campaign)
	behind := s.members[s.rng.IntN(n)]
	behind.cut = true
	first.tickets[1] = "entry"
	first.m.Propose(1, []byte("entry"))
	s.settle()
	behind.cut = false
	return s
}

func refusals(members []*simMember) (events []func()) {
	for _, x := range members {
		events = append(events, func() { x.m.Refused(1) })
	}
	return events
}

func leads(x *simMember) bool { return x.m.leadership().Self }

func TestEarlyElectionNeedsNoTick(t *testing.T) {
	t.Parallel()
	const seeds = 300
	// Two of four candidates can both win a pre-vote before they hear of each other.
	for members, allowed := range map[int]int{3: 0, 5: seeds / 50} {
		split := 0
		for seed := range uint64(seeds) {
			s := newLedSim(t, members, seed)
			s.members[0].cut = true
			s.settle(refusals(s.members[1:])...)
			if i := slices.IndexFunc(s.members[1:], leads); i < 0 {
				split++
			} else if term := s.members[1+i].m.term; term != 3 {
				t.Errorf("%d members, seed %d: the new leader has term %d, want 3", members, seed, term)
			}
		}
		if split > allowed {
			t.Errorf("%d members: %d of %d elections had no result, want at most %d", members, split, seeds, allowed)
		}
	}
}

func TestMinorityCannotDeposeLeader(t *testing.T) {
	t.Parallel()
	for _, members := range []int{2, 3, 5} {
		s := newLedSim(t, members, 1)
		for range 50 {
			s.settle(refusals(s.members[1 : 1+members/2])...)
			for _, x := range s.members {
				s.settle(x.m.Tick)
			}
			for _, x := range s.members {
				if x.m.term != 2 || x.m.lead != 1 {
					t.Fatalf("member %d of %d follows %d in term %d, want 1 in term 2", x.id, members, x.m.lead, x.m.term)
				}
			}
		}
	}
}

func TestWithdrawnEvidenceSupportsNoCandidate(t *testing.T) {
	t.Parallel()
	for seed := range uint64(10) {
		s := newLedSim(t, 3, seed)
		for _, x := range s.members[1:] {
			s.settle(func() { x.m.Refused(1) })
			if x.m.Connected(1); x.m.term != 2 {
				t.Fatalf("seed %d: member %d is in term %d, want 2", seed, x.id, x.m.term)
			}
		}
	}
}

func TestElectionSurvivesLossOfBestCandidate(t *testing.T) {
	t.Parallel()
	for seed := range uint64(50) {
		s := newLedSim(t, 5, seed)
		s.members[0].cut = true
		s.settle(append(refusals(s.members[1:]), func() { s.members[1].cut = true })...)
		for ticks := 0; !slices.ContainsFunc(s.members[2:], leads); ticks++ {
			if ticks > 60 {
				t.Fatalf("seed %d: no leader after %d ticks", seed, ticks)
			}
			for _, x := range s.members {
				s.settle(x.m.Tick)
			}
		}
	}
}

func TestRefusedConnectionStartsElectionIfAllowed(t *testing.T) {
	t.Parallel()
	var allowed atomic.Bool
	var asked atomic.Int64
	c := emptyCluster(t)
	c.tune = func(n *node) {
		if n.id != 1 {
			n.opts.ElectionTicks = 1 << 30
		}
		n.opts.EarlyElections = func() bool { asked.Add(1); return allowed.Load() }
	}
	var members []Peer
	voters := []uint64{1, 2, 3}
	for _, id := range voters {
		members = append(members, Peer{ID: id, URLs: []string{urlOf(id)}})
	}
	for _, id := range voters {
		c.create(id, members, voters).start()
	}
	c.put(c.leader(1), "before")
	c.converge(voters...)
	testkit.Until(t, "the followers are connected", func() bool {
		return c.nodes[2].r.peers.link(3) != nil && c.nodes[3].r.peers.link(2) != nil
	})
	if err := c.nodes[1].kill(); err != nil {
		t.Fatal(err)
	}
	testkit.Until(t, "connections are refused", func() bool { return asked.Load() > 4 })
	for _, id := range voters[1:] {
		if leader := c.nodes[id].r.Status().Leader; leader != 1 {
			t.Fatalf("member %d follows %d although early elections are disabled", id, leader)
		}
	}
	allowed.Store(true)
	c.put(c.leader(2, 3), "after")
}

func TestTransfereeIsKnownAfterQuorumCheck(t *testing.T) {
	t.Parallel()
	x := newLonely(t)
	x.elect()
	for range x.cfg.ElectionTicks {
		for _, from := range []uint64{2, 3} {
			x.hear(&pb.Message{Type: pb.MsgHeartbeatResp.Enum(), From: &from, Term: new(uint64(2))})
		}
		x.Tick()
		x.turn()
	}
	if to := x.BestTransferee(); to != 2 && to != 3 {
		t.Errorf("the transferee is %d, want a member that answered the last heartbeat", to)
	}
}

func TestTransfereeIsNotSilentVoterWithEqualLog(t *testing.T) {
	t.Parallel()
	x := newLonely(t)
	x.elect()
	x.Tick()
	x.turn()
	for _, from := range []uint64{3, 4} {
		x.hear(&pb.Message{Type: pb.MsgHeartbeatResp.Enum(), From: &from, Term: new(uint64(2))})
	}
	if to := x.BestTransferee(); to != 3 && to != 4 {
		t.Errorf("the transferee is %d, want a member that answered the last heartbeat", to)
	}
}
