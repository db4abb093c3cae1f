package core

import (
	"slices"

	"holdfast.dev/holdfast/internal/store/state"
)

// Disconnected returns the members that this member is not connected to.
func (m *Membership) Disconnected() []state.Member {
	return slices.DeleteFunc(slices.Clone(m.memberList()), func(x state.Member) bool { return x.ID == m.member || !m.connectedSince(x.ID).IsZero() })
}
