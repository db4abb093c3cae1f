package core

import (
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
)

// progressInterval is how often the leader writes the acknowledged index of each member's disk to the log, while there are other writes.
const progressInterval = time.Minute

// progress writes to the log what each member has on its disk.
type progress struct {
	*base
	tryAt time.Time // if a member's directory is new to the log
	dueAt time.Time // if only acknowledged indexes have grown
}

// tick writes to the log which data directory each member has, as soon as the leader knows it, and every progressInterval what
// each member has acknowledged. Without other writes it writes nothing.
func (p *progress) tick(now time.Time, s *replica.Status) {
	g := p.acquire()
	defer g.release()
	if g.machine.FeatureLevel() < state.ProgressLevel || now.Before(p.tryAt) {
		return
	}
	self := replica.PeerStatus{Peer: replica.Peer{ID: p.member, Directory: s.Directory, Acked: s.Acked, AckedTerm: s.AckedTerm}}
	tell, due := &state.MemberProgress{}, !now.Before(p.dueAt)
	for _, peer := range slices.Concat(s.Peers, []replica.PeerStatus{self}) {
		known := g.machine.Progress(peer.ID)
		met := known.Directory == 0 && peer.Directory != 0
		grown := known.Directory == peer.Directory && peer.Acked > known.Index+1 // the previous MemberProgress is itself an entry and does not count
		if met || due && grown && peer.Directory != 0 {
			tell.Members = append(tell.Members, state.Progress{Member: peer.ID, Directory: peer.Directory, Index: peer.Acked, Term: peer.AckedTerm})
		}
	}
	if len(tell.Members) == 0 {
		return
	}
	p.tryAt = now.Add(p.timeout)
	if due {
		p.dueAt = now.Add(progressInterval)
	}
	p.proposeInternal(tell, p.logFailure("the state of the members' disks"))
}
