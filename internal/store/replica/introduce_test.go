package replica

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// reborn makes a member anew on an empty disk, with the options that it had.
func (c *cluster) reborn(id uint64, members []Peer, voters []uint64) *node {
	c.t.Helper()
	previous := c.tune
	c.tune = func(n *node) {
		if previous != nil {
			previous(n)
		}
		n.opts.Rand = rand.NewPCG(id, 99)
	}
	defer func() { c.tune = previous }()
	return c.create(id, members, voters)
}

func (c *cluster) founders() (members []Peer, voters []uint64) {
	for id := uint64(1); id <= uint64(len(c.nodes)); id++ {
		members, voters = append(members, Peer{ID: id, URLs: []string{urlOf(id)}}), append(voters, id)
	}
	return members, voters
}

// TestRebornMemberDoesNotVote: a write is acknowledged by 1 and 3 while 2 is away. Then 3 loses its disk and 1 is away. 2 and the
// new 3 are two of three, and must not make a leader that lacks the write.
func TestRebornMemberDoesNotVote(t *testing.T) {
	c := newCluster(t, 3)
	members, voters := c.founders()
	c.put(c.leader(1, 2, 3), "before")
	c.converge(1, 2, 3)
	testkit.Until(c.t, "all members have met", func() bool {
		for _, a := range voters {
			for _, b := range voters {
				if a != b && c.nodes[a].r.store.peerDirectory(b) == 0 {
					return false
				}
			}
		}
		return true
	})
	if err := c.nodes[2].kill(); err != nil {
		t.Fatal(err)
	}
	c.put(c.leader(1, 3), "precious")
	for _, id := range []uint64{1, 3} {
		if err := c.nodes[id].kill(); err != nil {
			t.Fatal(err)
		}
	}
	if err := c.restart(c.nodes[2], c.nodes[2].fs); err != nil {
		t.Fatal(err)
	}
	if err := c.ends(c.reborn(3, members, voters).start()); !errors.Is(err, ErrOtherDirectory) {
		t.Errorf("the reborn member ended with %v", err)
	}
	if met := c.nodes[3].r.store.peerDirectory(2); met != 0 { // if member 2 is set up anew as well, this one has to take it
		t.Errorf("the reborn member keeps the directory %x of one that has refused it", met)
	}
	if s := c.nodes[2].r.Status(); s.Leader != 0 {
		t.Errorf("member %d leads without the write", s.Leader)
	}
	if err := c.restart(c.nodes[1], c.nodes[1].fs); err != nil {
		t.Fatal(err)
	}
	c.leader(1, 2)
	c.converge(1, 2)
	if !c.nodes[2].ledger.has("precious") {
		t.Error("the write is lost")
	}
}

// TestRebornSoleFounderIsTold: a member that founded its cluster alone and is set up anew knows nobody; the others, which know where
// it is, tell it.
func TestRebornSoleFounderIsTold(t *testing.T) {
	c := newCluster(t, 1)
	first := c.leader(1)
	alone, voters := c.founders()
	c.create(2, nil, nil).start()
	ctx, cancel := context.WithTimeout(c.ctx, 20*time.Second)
	defer cancel()
	if err := first.r.ProposeConf(ctx, ledgerChange(AddLearner, Peer{ID: 2, URLs: []string{urlOf(2)}, Learner: true})); err != nil {
		t.Fatal(err)
	}
	c.put(first, "x")
	c.converge(1, 2)
	testkit.Until(c.t, "the learner has met the founder", func() bool { return c.nodes[2].r.store.peerDirectory(1) != 0 })
	if err := first.kill(); err != nil {
		t.Fatal(err)
	}
	if err := c.ends(c.reborn(1, alone, voters).start()); !errors.Is(err, ErrOtherDirectory) {
		t.Errorf("it ended with %v", err)
	}
}

// TestPublishedDirectoryDecides: what the cluster knows of a member counts more than whom this one met first, and holds for
// members that say nothing of themselves.
func TestPublishedDirectoryDecides(t *testing.T) {
	c := newCluster(t, 1)
	n := c.leader(1)
	peers := n.r.peers
	say := func(directory, run uint64) verdict {
		i := introduction{directory: directory, run: run}
		if v := peers.checkIntroduction(7, i); v != verdictAccepted {
			return v
		}
		return peers.pinDirectory(7, i)
	}
	n.ledger.mu.Lock()
	n.ledger.state.Members = append(n.ledger.state.Members, Peer{ID: 7})
	n.ledger.mu.Unlock()
	publish := func(directory uint64) {
		n.ledger.mu.Lock()
		defer n.ledger.mu.Unlock()
		n.ledger.state.Members[1].Directory = directory
	}
	check := func(what string, got, want verdict) {
		t.Helper()
		if got != want {
			t.Errorf("%s: %v, want %v", what, got, want)
		}
	}
	check("a former build", say(0, 0), verdictAccepted)
	check("the first meeting", say(70, 1), verdictAccepted)
	check("another disk", say(71, 1), refusedDirectory)
	check("a former build again", say(0, 0), verdictAccepted)
	check("a disk that the former build may have been given", say(72, 1), verdictAccepted)
	check("the one before it", say(70, 1), refusedDirectory)
	publish(71)
	check("as the cluster knows it", say(71, 1), verdictAccepted)
	check("as this member met it", say(72, 1), refusedDirectory)
	check("a former build on a new disk", say(0, 0), refusedDirectory)
	if v := peers.checkIntroduction(8, introduction{directory: 80, run: 1}); v != verdictAccepted || n.r.store.peerDirectory(8) != 0 {
		t.Errorf("a member that is not known yet: %v, kept %x", v, n.r.store.peerDirectory(8))
	}
}

// TestDirectoryIDLasts: the id is drawn once, also for a directory of a former build, and survives crashes; who is made anew in
// the same place gets another one.
func TestDirectoryIDLasts(t *testing.T) {
	c := newCluster(t, 1)
	n := c.leader(1)
	first := n.r.store.directory()
	if first == 0 {
		t.Fatal("no id")
	}
	if err := n.kill(); err != nil {
		t.Fatal(err)
	}
	crashed := n.fs.CrashClone(vfs.CrashCloneCfg{})
	if err := c.restart(n, crashed); err != nil {
		t.Fatal(err)
	}
	if got := n.r.store.directory(); got != first {
		t.Errorf("the id was %x, and after a crash is %x", first, got)
	}
	if err := n.kill(); err != nil {
		t.Fatal(err)
	}
	if err := n.fs.Remove(n.fs.PathJoin(dataDir, layout.IDs)); err != nil { // as a former build left it
		t.Fatal(err)
	}
	if err := c.restart(n, n.fs); err != nil {
		t.Fatal(err)
	}
	if n.r.store.directory() == 0 {
		t.Error("a directory of a former build gets no id")
	}
}

// TestSecondProcessIsRefused: while a member answers, nobody else is taken for it; when it does not, whoever comes is.
func TestSecondProcessIsRefused(t *testing.T) {
	c := newCluster(t, 2)
	one, two := c.nodes[1], c.nodes[2]
	c.leader(1, 2)
	testkit.Until(c.t, "there is a link in each direction", func() bool {
		one.r.peers.mu.Lock()
		defer one.r.peers.mu.Unlock()
		return one.r.peers.inbound[2] != nil && one.r.peers.peers[2].link != nil
	})
	copied := introduction{directory: two.r.store.directory(), run: two.r.run + 1}
	if v := one.r.peers.checkIntroduction(2, copied); v != refusedDuplicate {
		t.Errorf("a second process is taken: %v", v)
	}
	// Also while this member has not applied the entry that added the other one.
	added := func(l *link) {
		one.r.peers.mu.Lock()
		defer one.r.peers.mu.Unlock()
		if l == nil {
			delete(one.r.peers.inbound, 9)
			return
		}
		one.r.peers.inbound[9] = l
	}
	one.r.peers.mu.Lock()
	there := one.r.peers.inbound[2]
	one.r.peers.mu.Unlock()
	added(there)
	if v := one.r.peers.checkIntroduction(9, copied); v != refusedDuplicate {
		t.Errorf("a second process of a member that is not known yet is taken: %v", v)
	}
	added(nil)
	if err := two.kill(); err != nil {
		t.Fatal(err)
	}
	testkit.Until(c.t, "the next run is accepted", func() bool { return one.r.peers.checkIntroduction(2, copied) == verdictAccepted })
}

func TestIntroductionEncoding(t *testing.T) {
	i := introduction{directory: 3, run: 2, acked: position{300, 2}}
	b := i.encode()
	later := append([]byte{b[0] + 2}, append(bytes.Clone(b[1:]), 9, 9)...)
	for _, b := range [][]byte{b, later} {
		if got, err := readIntroduction(bytes.NewReader(b)); err != nil || got != i {
			t.Errorf("%x is %+v, %v", b, got, err)
		}
	}
	refused := refusedError(0)
	if _, err := readIntroduction(bytes.NewReader(refusal(refusedDirectory))); !errors.As(err, &refused) || verdict(refused) != refusedDirectory {
		t.Errorf("a refusal is read as %v", err)
	}
	for _, bad := range [][]byte{nil, {0}, {1, 0}, {1, 99}, b[:20], append([]byte{32}, make([]byte, 32)...)} {
		if got, err := readIntroduction(bytes.NewReader(bad)); err == nil {
			t.Errorf("%x is taken for %+v", bad, got)
		}
	}
}

// TestOlderCopyAbstains: a member whose peers know of entries that its log does not hold votes for nobody who lacks them either,
// and does not try to lead, until it has them again.
func TestOlderCopyAbstains(t *testing.T) {
	c := emptyCluster(t)
	members, voters := []Peer{{ID: 1}, {ID: 2}, {ID: 3}}, []uint64{1, 2, 3}
	m := c.create(1, members, voters).r.member
	answers := func() (kinds []pb.MessageType) {
		out := m.Take()
		for _, a := range slices.Clone(out.Append) {
			m.Clear()
			m.Appended(a)
			out = m.Take()
		}
		for _, x := range out.Messages {
			kinds = append(kinds, x.GetType())
		}
		m.Clear()
		return kinds
	}
	ask := func(kind pb.MessageType, term, index, logTerm uint64) []pb.MessageType {
		msg := &pb.Message{Type: kind.Enum(), From: new(uint64(2)), To: new(uint64(1)), Term: &term, Index: &index, LogTerm: &logTerm}
		if err := m.Step(msg); err != nil {
			t.Fatal(err)
		}
		return answers()
	}
	m.SetAcked(position{20, 3})
	m.Campaign()
	if got := answers(); len(got) > 0 || m.role != raft.StateFollower {
		t.Errorf("it tries to lead: %v", got)
	}
	for _, log := range [][2]uint64{{19, 3}, {30, 2}} {
		for _, kind := range []pb.MessageType{pb.MsgPreVote, pb.MsgVote} {
			if got := ask(kind, 4, log[0], log[1]); len(got) > 0 {
				t.Errorf("it answers %v to a %v of a log that ends at %d of term %d", got, kind, log[0], log[1])
			}
		}
	}
	if got := ask(pb.MsgTimeoutNow, 4, 0, 0); len(got) > 0 {
		t.Errorf("it takes leadership over: %v", got)
	}
	if got := ask(pb.MsgVote, 5, 20, 3); !slices.Contains(got, pb.MsgVoteResp) || m.vote != 2 {
		t.Errorf("it does not vote for who has all of it: %v, vote %d", got, m.vote)
	}
	m.SetAcked(position{1, 1}) // less is no news
	if !m.lacksAcked() {
		t.Error("it has forgotten that it has forgotten")
	}
}

// TestOlderCopyAbstainsAfterARestart: what a peer has told a member whose directory is an older copy counts also when that peer is away at
// the next start. Who forces a new cluster of it goes on with what there is.
func TestOlderCopyAbstainsAfterARestart(t *testing.T) {
	c := newCluster(t, 3)
	lead := c.leader(1, 2, 3)
	c.put(lead, "a")
	c.converge(1, 2, 3)
	n := c.nodes[1]
	if err := n.kill(); err != nil {
		t.Fatal(err)
	}
	c.opened = func(s *Store) {
		for _, acked := range []position{{1 << 20, 9}, {5, 9}} { // less is no news
			if err := s.acknowledge(acked); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := c.restart(n, n.fs); err != nil {
		t.Fatal(err)
	}
	c.opened = nil
	if !n.r.member.lacksAcked() {
		t.Error("it has forgotten that it has forgotten")
	}
	if err := n.kill(); err != nil {
		t.Fatal(err)
	}
	c.opened = func(s *Store) {
		if err := s.Force([]Change{ledgerChange(Remove, Peer{ID: 2}), ledgerChange(Remove, Peer{ID: 3})}); err != nil {
			t.Fatal(err)
		}
	}
	if err := c.restart(n, n.fs); err != nil {
		t.Fatal(err)
	}
	c.leader(1)
}

// TestRemovedHasNoSay: two members that were each forced to a cluster without the other do not end each other.
func TestRemovedHasNoSay(t *testing.T) {
	c := emptyCluster(t)
	r := c.create(1, []Peer{{ID: 1}, {ID: 2}, {ID: 3}}, []uint64{1, 2, 3}).r
	r.peers.removed[2] = true
	halted := func() bool {
		select {
		case <-r.stop:
			return true
		default:
			return false
		}
	}
	if r.peers.haltOnFatalVerdict(2, refusedRemoved); halted() {
		t.Error("a member that was removed ends this one")
	}
	if r.peers.haltOnFatalVerdict(3, refusedRemoved); !halted() {
		t.Error("a member does not end though its cluster has removed it")
	}
}
