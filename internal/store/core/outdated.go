package core

import "holdfast.dev/holdfast/internal/store/state"

// backupLevel is what the first release publishes that makes backups and replaces lost members. Such a release works at lower feature levels
// too, but a leader of an earlier one does nothing of the kind.
const backupLevel uint32 = 3

// Outdated returns a voter that runs a release before backupLevel, and may lead; ok is false if there is none besides except.
func (b *base) Outdated(except uint64) (member state.Member, ok bool) {
	g := b.acquire()
	defer g.release()
	for _, m := range g.machine.Members() {
		if level := g.machine.MemberLevel(m.ID); m.ID != except && !m.Learner && level > 0 && level < backupLevel { // 0: it has not started yet
			return m, true
		}
	}
	return state.Member{}, false
}
