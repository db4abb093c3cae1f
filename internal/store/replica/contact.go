package replica

import pb "go.etcd.io/raft/v3/raftpb"

// contact is when a member last answered the leader. It is counted in the leader's ticks, so a
// leader that was paused does not blame the others for the pause.
type contact struct {
	tick     int  // of the last answer; before the first one, when the leader began to expect it
	answered bool // in this term
}

// noteAnswer records a message of the current term that answers this member as the leader.
func (m *Member) noteAnswer(msg *pb.Message) {
	if t := msg.GetType(); msg.GetTerm() == m.term && (t == pb.MsgHeartbeatResp || t == pb.MsgAppResp) {
		m.contacts[msg.GetFrom()] = contact{m.ticks, true}
	}
}

// silence returns how many heartbeats in a row a member has not answered, without the newest one,
// and whether it has answered in this term at all. Only the leader calls it, at every tick.
func (m *Member) silence(id uint64) (missed int, answered bool) {
	c, known := m.contacts[id]
	if !known {
		c.tick = m.ticks
		m.contacts[id] = c
	}
	return max(m.ticks-c.tick-1, 0), c.answered
}
