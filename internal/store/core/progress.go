package core

import (
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
)

// progressInterval is how often the leader records each member's acknowledged index in the Raft log
// while other writes are occurring.
const progressInterval = time.Minute

// progress records in the Raft log how much of the log each member has persisted.
type progress struct {
	*base
	tryAt time.Time // earliest time of the next proposal for a newly seen data directory
	dueAt time.Time // earliest time of the next proposal if only acknowledged indexes have advanced
}

// tick records each member's data directory in the Raft log as soon as the leader learns of it, and
// each member's acknowledged index every progressInterval. It writes nothing while the cluster is
// idle.
func (p *progress) tick(now time.Time, s *replica.Status) {
	g := p.acquire()
	defer g.release()
	if g.machine.FeatureLevel() < state.ProgressLevel || now.Before(p.tryAt) {
		return
	}
	self := replica.PeerStatus{ID: p.member, Directory: s.Directory, Acked: s.Acked, AckedTerm: s.AckedTerm}
	update, due := &state.MemberProgress{}, !now.Before(p.dueAt)
	for _, peer := range slices.Concat(s.Peers, []replica.PeerStatus{self}) {
		known := g.machine.Progress(peer.ID)
		newDirectory := known.Directory == 0 && peer.Directory != 0
		grown := known.Directory == peer.Directory && peer.Acked > known.Index+1 // the previous MemberProgress is itself an entry and does not count
		if newDirectory || due && grown && peer.Directory != 0 {
			update.Members = append(update.Members, state.Progress{Member: peer.ID, Directory: peer.Directory, Index: peer.Acked, Term: peer.AckedTerm})
		}
	}
	if len(update.Members) == 0 {
		return
	}
	p.tryAt = now.Add(p.timeout)
	if due {
		p.dueAt = now.Add(progressInterval)
	}
	p.proposeInternal(update, p.logFailure("the members' replication progress"))
}
