package replica

import (
	"slices"
	"testing"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

// lonely is one member of five whose log is in memory. The test is the other four.
type lonely struct {
	*Member
	t       *testing.T
	storage *raft.MemoryStorage
}

func newLonely(t *testing.T) *lonely {
	x := &lonely{t: t, storage: raft.NewMemoryStorage()}
	one := uint64(1)
	conf := &pb.ConfState{Voters: []uint64{1, 2, 3, 4, 5}}
	if err := x.storage.ApplySnapshot(&pb.Snapshot{Metadata: &pb.SnapshotMetadata{Index: &one, Term: &one, ConfState: conf}}); err != nil {
		t.Fatal(err)
	}
	if err := x.storage.SetHardState(&pb.HardState{Term: &one, Commit: &one, Vote: new(uint64)}); err != nil {
		t.Fatal(err)
	}
	var err error
	x.Member, err = NewMember(MemberConfig{
		ID: 1, Storage: x.storage, Applied: 1, ElectionTicks: 10, Intn: func(int) int { return 0 }, Run: 1,
		Stamp: func([]byte) bool { return true }, Logger: quietLogger{},
	})
	if err != nil {
		t.Fatal(err)
	}
	return x
}

// turn carries out everything that follows from the events so far, and returns what left and what was told.
func (x *lonely) turn() (told Effects) {
	for {
		out := x.Take()
		told.Messages, told.Answers = append(told.Messages, out.Messages...), append(told.Answers, out.Answers...)
		told.Lost, told.Resolved = append(told.Lost, out.Lost...), append(told.Resolved, out.Resolved...)
		appends, applies := slices.Clone(out.Append), slices.Clone(out.Apply)
		x.Clear()
		if len(appends)+len(applies) == 0 {
			return told
		}
		for _, m := range appends {
			if err := x.storage.Append(m.GetEntries()); err != nil {
				x.t.Fatal(err)
			}
			x.Appended(m)
		}
		for _, m := range applies {
			if _, err := x.Applied(m, nil); err != nil {
				x.t.Fatal(err)
			}
		}
	}
}

// hear gives x what another member says.
func (x *lonely) hear(m *pb.Message) {
	x.t.Helper()
	m.To = new(uint64(1))
	if err := x.Step(m); err != nil {
		x.t.Fatal(err)
	}
}

// elect makes x the leader of term 2, with the empty entry of its term at index 2.
func (x *lonely) elect() {
	x.t.Helper()
	x.Campaign()
	x.turn()
	for _, kind := range []pb.MessageType{pb.MsgPreVoteResp, pb.MsgVoteResp} {
		for _, from := range []uint64{2, 3} {
			x.hear(&pb.Message{Type: kind.Enum(), From: &from, Term: new(uint64(2))})
		}
		x.turn()
	}
	if !x.Leads() || x.term != 2 || x.last != 2 {
		x.t.Fatalf("leads %v in term %d, log ends at %d", x.Leads(), x.term, x.last)
	}
	for _, from := range []uint64{2, 3, 4, 5} { // from now on they are sent what there is without being asked
		x.hear(&pb.Message{Type: pb.MsgAppResp.Enum(), From: &from, Term: new(uint64(2)), Index: new(uint64(2))})
	}
	x.turn()
}

// deposed is the first append of member 2, the leader of term 3: its own entry in the place after index prev of term 2.
func deposed(prev, commit uint64) *pb.Message {
	entry := &pb.Entry{Index: new(prev + 1), Term: new(uint64(3))}
	return &pb.Message{Type: pb.MsgApp.Enum(), From: new(uint64(2)), Term: new(uint64(3)), Index: &prev, LogTerm: new(uint64(2)), Commit: &commit, Entries: []*pb.Entry{entry}}
}

// TestReplacedInTheSameTurn: a leader takes batches and hears of its successor in one turn. The append that carries them leaves, so
// a third member may have them, and may be elected. Nobody may be told that they are in no log before that is certain.
func TestReplacedInTheSameTurn(t *testing.T) {
	x := newLonely(t)
	x.elect()
	x.Propose(7, []byte("own"))
	x.Forwarded(4, 9, []byte("other's"))
	x.hear(deposed(2, 2))
	told := x.turn()
	sent := slices.ContainsFunc(told.Messages, func(m *pb.Message) bool {
		return slices.ContainsFunc(m.GetEntries(), func(e *pb.Entry) bool { return len(e.GetData()) > 0 })
	})
	if !sent {
		t.Fatal("the append did not leave: this test shows nothing")
	}
	if len(told.Lost) > 0 {
		t.Errorf("lost: %v", told.Lost)
	}
	if want := (Answer{To: 4, Ticket: 9, Index: 4, Term: 2}); !slices.Equal(told.Answers, []Answer{want}) {
		t.Errorf("answers %v, want %v", told.Answers, want)
	}
	// The successor's entry is committed at index 3. No entry of term 2 can follow it, nor be in its place.
	x.hear(&pb.Message{Type: pb.MsgHeartbeat.Enum(), From: new(uint64(2)), Term: new(uint64(3)), Commit: new(uint64(3))})
	if told := x.turn(); !slices.Equal(told.Lost, []LostProposal{{7, true}}) {
		t.Errorf("once the successor's entry is applied: lost %v", told.Lost)
	}
}

// TestFateOfForwarded: what a follower makes of the leader's answers, by what it has applied.
func TestFateOfForwarded(t *testing.T) {
	for _, c := range []struct {
		name        string
		index, term uint64
		want        Effects
	}{
		{"refused", 0, 0, Effects{Lost: []LostProposal{{5, true}}}},
		{"applied before the answer came", 3, 3, Effects{Resolved: []uint64{5}}},
		{"another entry is in its place", 3, 2, Effects{Lost: []LostProposal{{5, true}}}},
		{"behind an entry of a later term", 9, 2, Effects{Lost: []LostProposal{{5, true}}}},
		{"still to come", 4, 3, Effects{}},
	} {
		t.Run(c.name, func(t *testing.T) {
			x := newLonely(t)
			x.elect()
			x.hear(deposed(2, 3))
			x.turn()
			if !x.Propose(5, []byte("batch")) {
				t.Fatal("not forwarded")
			}
			x.turn()
			x.Answered(2, 5, c.index, c.term)
			if told := x.turn(); !slices.Equal(told.Lost, c.want.Lost) || !slices.Equal(told.Resolved, c.want.Resolved) {
				t.Errorf("lost %v, settled %v", told.Lost, told.Resolved)
			}
		})
	}
}

// TestAnswersInOrder: two runs of a member forward under the same ticket. The caller tells the answers apart by their order.
func TestAnswersInOrder(t *testing.T) {
	x := newLonely(t)
	x.elect()
	x.Forwarded(4, 1, nil)
	x.Forwarded(4, 1, []byte("batch"))
	if told := x.turn(); !slices.Equal(told.Answers, []Answer{{To: 4, Ticket: 1}, {To: 4, Ticket: 1, Index: 3, Term: 2}}) {
		t.Errorf("answers %v", told.Answers)
	}
}

func TestRejectionPausesForwarding(t *testing.T) {
	for event, resume := range map[string]func(*lonely){
		"a tick": (*lonely).Tick,
		"a leader change": func(x *lonely) {
			x.hear(&pb.Message{Type: pb.MsgHeartbeat.Enum(), From: new(uint64(3)), Term: new(uint64(4))})
		},
	} {
		x := newLonely(t)
		r := &Replica{member: x.Member, peers: &transport{inbound: map[uint64]*link{2: {}, 3: {}}}}
		x.elect()
		x.hear(deposed(2, 3))
		x.turn()
		x.Propose(5, []byte("batch"))
		x.Answered(2, 5, 0, 0)
		if x.turn(); r.reachesLeader() {
			t.Error("a rejected batch would be forwarded again immediately")
		}
		resume(x)
		if x.turn(); !r.reachesLeader() {
			t.Errorf("forwarding is still paused after %s", event)
		}
	}
}
