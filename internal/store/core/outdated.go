package core

import "holdfast.dev/holdfast/internal/store/state"

// backupLevel is the feature level published by the first release that takes backups and replaces
// lost members. That release does both at lower feature levels too, but a leader running an earlier
// release does neither.
const backupLevel uint32 = 3

// Outdated returns a voter that runs a release older than backupLevel and could therefore become an
// outdated leader. It ignores the member except. ok is false if there is no such voter.
func (b *base) Outdated(except uint64) (member state.Member, ok bool) {
	g := b.acquire()
	defer g.release()
	for _, m := range g.machine.Members() {
		if level := g.machine.MemberLevel(m.ID); m.ID != except && !m.Learner && level > 0 && level < backupLevel { // level 0 means that the member has not started yet
			return m, true
		}
	}
	return state.Member{}, false
}
