package replica

import (
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

// earlyElection is the state of a pre-vote that began because the leader appeared to be gone. All
// followers see that at about the same time, so the random election timeout does not separate
// them. Instead, they defer to the best candidate. They do so only by ignoring and repeating
// pre-vote messages, which cannot affect safety. See docs/decisions/0250-early-elections.md.
type earlyElection struct {
	leader, term uint64    // the leader that appeared to be gone
	withdrawn    bool      // that leader has accepted a connection since
	until        int       // tick at which the usual rules resume, in case the best candidate cannot win
	best         candidate // among this member and those that have requested its pre-vote
}

type candidate struct {
	id   uint64
	last position
}

// beats orders candidates by their logs, and then by their IDs.
func (c candidate) beats(d candidate) bool {
	return d.last.before(c.last) || c.last == d.last && c.id < d.id
}

// Refused reports that the connections to a member have closed, and that its address has refused a
// new connection. If that member is the leader, this member starts a pre-vote. Other members ignore
// the request unless they have lost the leader too.
func (m *Member) Refused(id uint64) {
	m.drainReady() // updates m.lead and m.last
	if m.lead == 0 || id != m.lead || m.role != raft.StateFollower {
		return
	}
	m.early = earlyElection{
		leader: id, term: m.term, until: m.ticks + max(m.cfg.ElectionTicks/2, 1),
		best: candidate{m.cfg.ID, position{m.last, m.lastTerm}},
	}
	m.Campaign()
	m.electSoon() // takes effect if this member cannot campaign yet
	m.drainReady()
}

// Connected reports a new connection to a member, which withdraws the evidence against it. This
// member then supports no candidate while it waits for the next heartbeat. Otherwise a fault that
// moves from one follower to another could depose a leader that always had a majority.
func (m *Member) Connected(id uint64) {
	if e := &m.early; id == e.leader && !e.withdrawn {
		e.withdrawn, e.until = true, m.ticks+max(m.cfg.ElectionTicks/2, 1)
	}
}

// electSoon forgets a leader that is not expected to send more heartbeats, and shortens the
// election timeout.
func (m *Member) electSoon() {
	if err := m.rn.ForgetLeader(); err != nil {
		m.cfg.Logger.Warningf("forget the leader: %v", err)
	}
	m.elapsed, m.timeout = 0, 1+m.cfg.Intn(max(m.cfg.ElectionTicks/3, 1))
}

// defersToBest reports whether msg must be ignored, because it would help a candidate other than
// the best one in an early election, or because the evidence was withdrawn.
func (m *Member) defersToBest(msg *pb.Message) bool {
	e := &m.early
	if m.ticks >= e.until || msg.GetTerm() != e.term+1 {
		return false
	}
	if s := m.rn.BasicStatus(); s.RaftState != raft.StatePreCandidate || s.GetTerm() != e.term {
		return false
	}
	switch msg.GetType() {
	case pb.MsgPreVoteResp:
		return !msg.GetReject() && (e.withdrawn || e.best.id != m.cfg.ID)
	case pb.MsgPreVote:
		if e.withdrawn {
			return true
		}
		if c := (candidate{msg.GetFrom(), position{msg.GetIndex(), msg.GetLogTerm()}}); !e.best.beats(c) {
			e.best = c
			return false
		}
		if e.best.id == m.cfg.ID {
			m.Campaign() // the sender may have ignored the first request while it still had a leader
		}
		return true
	}
	return false
}

// refused passes a refused connection to the member, if the cluster allows early elections. It runs
// on the loop.
func (r *Replica) refused(id uint64) {
	if !r.repair.paused && r.o.EarlyElections != nil && r.o.EarlyElections() {
		r.member.Refused(id)
	}
}

// lostLeaderRecently reports whether this member has had no leader for less than an election timeout.
func (r *Replica) lostLeaderRecently() bool {
	s := r.Status()
	return s.Leader == 0 && r.o.Clock.Now().Sub(s.NoLeaderSince) < r.o.Tick*time.Duration(r.o.ElectionTicks)
}
