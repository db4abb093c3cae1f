package core

import (
	"slices"

	"holdfast.dev/holdfast/internal/store/state"
)

// Silent returns the members that this member is not connected to.
func (m *Membership) Silent() []state.Member {
	return slices.DeleteFunc(slices.Clone(m.memberList()), func(x state.Member) bool { return x.ID == m.member || !m.connected(x.ID).IsZero() })
}
