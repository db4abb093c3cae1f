package replica

import pb "go.etcd.io/raft/v3/raftpb"

// contact records when a member last responded to the leader. Time is measured in the leader's
// ticks, so that a pause of the leader is not mistaken for unresponsive followers.
type contact struct {
	tick     int  // tick of the last response, or the tick at which the leader started waiting for the first
	answered bool // whether the member has responded in this term
}

// recordResponse records a follower's response to a heartbeat or append in the current term.
func (m *Member) recordResponse(msg *pb.Message) {
	if t := msg.GetType(); msg.GetTerm() == m.term && (t == pb.MsgHeartbeatResp || t == pb.MsgAppResp) {
		m.contacts[msg.GetFrom()] = contact{m.ticks, true}
	}
}

// missedHeartbeats returns the number of consecutive heartbeats that a member has missed, not
// counting the most recent heartbeat, and whether the member has responded at all in this term. The
// leader calls it on every tick.
func (m *Member) missedHeartbeats(id uint64) (missed int, answered bool) {
	c, known := m.contacts[id]
	if !known {
		c.tick = m.ticks
		m.contacts[id] = c
	}
	return max(m.ticks-c.tick-1, 0), c.answered
}
