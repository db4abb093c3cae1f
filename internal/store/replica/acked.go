package replica

import pb "go.etcd.io/raft/v3/raftpb"

// before reports whether a log that ends at p may lack entries of a log that ends at q.
func (p position) before(q position) bool {
	return p.term < q.term || p.term == q.term && p.index < q.index
}

// SetAcked takes a peer's word that this member once acknowledged an entry. It reports whether the member's log lacks it.
func (m *Member) SetAcked(acked position) (lacks bool) {
	if !m.acked.before(acked) {
		return false
	}
	m.acked = acked
	if m.lacksAcked() {
		m.cfg.Logger.Warningf("this data directory is an older copy: its log ends at %d, but this member has acknowledged entry %d; "+
			"until it has that entry again, it does not lead and votes only for members that have it", m.last, acked.index)
		return true
	}
	return false
}

// lacksAcked reports whether the log lacks an entry that this member has acknowledged, because its directory is an older copy.
// Such a member must not help another to lead that lacks the entry too.
func (m *Member) lacksAcked() bool { return position{m.last, m.lastTerm}.before(m.acked) }

// abstains reports whether this member must ignore a message that asks for its help to elect a member: because both lack an
// acknowledged entry, or because this member has forgotten which leader it follows.
func (m *Member) abstains(msg *pb.Message) bool {
	switch msg.GetType() {
	case pb.MsgVote, pb.MsgPreVote:
		return m.ticks < m.votesFrom || m.lacksAcked() && position{msg.GetIndex(), msg.GetLogTerm()}.before(m.acked)
	case pb.MsgTimeoutNow:
		return m.lacksAcked()
	}
	return false
}

// acked returns index and term of an entry that some member has on its disk; zeros if this log has lost the term.
func (r *Replica) acked(index uint64) (uint64, uint64) {
	term, err := r.log.Term(index)
	if err != nil || term == 0 {
		return 0, 0
	}
	return index, term
}
