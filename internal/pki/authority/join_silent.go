package authority

import (
	"errors"
	"slices"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/state"
)

// A host that joins with the name of an unreachable member is not necessarily a replacement for
// that member. Member names default to the host name, so cloned machines can have the same name. A
// token that is created after a member becomes unreachable can replace that member, and the admin
// is notified when creating the token. An older token replaces a member only if the address
// matches, because two hosts cannot share an address.

// unreachableMembers returns the IDs of the unreachable members, in the format used in a token's
// row.
func (j *Joining) unreachableMembers() []string {
	ids := []string{}
	for _, m := range j.o.Core.Membership.Disconnected() {
		ids = append(ids, memberName(m.ID))
	}
	return ids
}

// nameToReplace returns name if a host that joins with this token replaces the member with that
// name. Otherwise it returns "".
func (r *tokenRecord) nameToReplace(name string, members []state.Member) string {
	if r.Silent == nil {
		return name
	}
	if slices.ContainsFunc(members, func(m state.Member) bool { return m.Name == name && slices.Contains(r.Silent, memberName(m.ID)) }) {
		return name
	}
	return ""
}

// withUnreachableHint adds a hint to err if the cluster rejected the join because a member is
// unreachable.
func withUnreachableHint(err error, r pkitypes.JoinRequest, silent []state.Member) error {
	if !errors.Is(err, core.ErrUnhealthy) || fault.From(err).Hint != "" || len(silent) == 0 {
		return err
	}
	m := silent[0]
	if m.Name == "" {
		return core.ErrUnhealthy.WithHint("member %x was added and has never started: start it, or remove it with `holdfast member remove %x`", m.ID, m.ID)
	}
	if m.Name == r.Name {
		return core.ErrUnhealthy.WithHint("member %x is also named %s and is unreachable. To replace that member, start this host with a new token (`holdfast token create`). "+
			"If that member is only powered off, start it first", m.ID, m.Name)
	}
	return core.ErrUnhealthy.WithHint("member %x (%s) is unreachable; start it first. To replace a permanently lost member, start this host with a newly created token and --name %s",
		m.ID, m.Name, m.Name)
}
