package replica

import pb "go.etcd.io/raft/v3/raftpb"

// before reports whether a log that ends at p may lack entries of a log that ends at q.
func (p position) before(q position) bool {
	return p.term < q.term || p.term == q.term && p.index < q.index
}

// SetAcked records a peer's report that this member has acknowledged an entry. It returns true if
// that entry is missing from the member's log.
func (m *Member) SetAcked(acked position) (lacks bool) {
	if !m.acked.before(acked) {
		return false
	}
	m.acked = acked
	if m.lacksAcked() {
		m.cfg.Logger.Warningf("this data directory is an older copy: its log ends at %d, but this member has acknowledged entry %d; "+
			"until it recovers that entry, it will not campaign and will vote only for candidates that have the entry", m.last, acked.index)
		return true
	}
	return false
}

// lacksAcked reports whether the log is missing an entry that this member has acknowledged. Entries
// can be missing if the data directory was restored from an older copy. A member that is missing
// such an entry must not vote for a candidate that is also missing the entry.
func (m *Member) lacksAcked() bool { return position{m.last, m.lastTerm}.before(m.acked) }

// abstains reports whether this member must ignore an election message. The message must be ignored
// if both this member and the candidate are missing an acknowledged entry, or if this member has
// just restarted raft and no longer knows its previous leader.
func (m *Member) abstains(msg *pb.Message) bool {
	switch msg.GetType() {
	case pb.MsgVote, pb.MsgPreVote:
		return m.ticks < m.votesFrom || m.lacksAcked() && position{msg.GetIndex(), msg.GetLogTerm()}.before(m.acked)
	case pb.MsgTimeoutNow:
		return m.lacksAcked()
	}
	return false
}

// acked returns the index and term of an entry that some member has persisted. It returns zeros if
// the term is no longer available from this log.
func (r *Replica) acked(index uint64) (uint64, uint64) {
	term, err := r.log.Term(index)
	if err != nil || term == 0 {
		return 0, 0
	}
	return index, term
}
