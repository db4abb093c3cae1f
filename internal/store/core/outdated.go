package core

import "holdfast.dev/holdfast/internal/store/state"

// backupLevel is the feature level published by the first release that supports backups and the
// replacement of lost members. Backups and member replacement also work at lower feature levels,
// but not while the leader runs an earlier release.
const backupLevel uint32 = 3

// Outdated returns a voter that runs a release older than backupLevel and could therefore become an
// outdated leader. The except parameter specifies a member ID to ignore. ok is false if no voter is
// outdated.
func (b *base) Outdated(except uint64) (member state.Member, ok bool) {
	return b.VoterBelow(backupLevel, except)
}

// VoterBelow is like Outdated for the feature level want.
func (b *base) VoterBelow(want uint32, except uint64) (member state.Member, ok bool) {
	g := b.acquire()
	defer g.release()
	for _, m := range g.machine.Members() {
		if level := g.machine.MemberLevel(m.ID); m.ID != except && !m.Learner && level > 0 && level < want { // level 0 means that the member has not started yet
			return m, true
		}
	}
	return state.Member{}, false
}
