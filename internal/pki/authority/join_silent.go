package authority

import (
	"errors"
	"slices"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/state"
)

// A host that joins under the name of a member that does not answer may be that member's new host, or another one that has the same name by
// accident: names default to the host's, and cloned machines all have one. Who makes a token after a loss wants to mend it, and is told what
// the token does. With a token from before the loss, a name alone replaces nobody. An address does: no two hosts have the same.

// silent returns the ids of the members that do not answer, as in a token's row.
func (j *Joining) silent() []string {
	ids := []string{}
	for _, m := range j.o.Core.Membership.Silent() {
		ids = append(ids, memberName(m.ID))
	}
	return ids
}

// nameToReplace returns name if whoever joins with the token takes the place of the member that has it, and otherwise nothing.
func (r *tokenRecord) nameToReplace(name string, members []state.Member) string {
	if r.Silent == nil {
		return name
	}
	if slices.ContainsFunc(members, func(m state.Member) bool { return m.Name == name && slices.Contains(r.Silent, memberName(m.ID)) }) {
		return name
	}
	return ""
}

// adviseSilent adds advice if the cluster takes no further member because one does not answer.
func adviseSilent(err error, r pkitypes.JoinRequest, silent []state.Member) error {
	if !errors.Is(err, core.ErrUnhealthy) || fault.From(err).Hint != "" || len(silent) == 0 {
		return err
	}
	m := silent[0]
	if m.Name == "" {
		return core.ErrUnhealthy.WithHint("member %x was added and has never started: start it, or remove it with `holdfast ctl member remove %x`", m.ID, m.ID)
	}
	if m.Name == r.Name {
		return core.ErrUnhealthy.WithHint("member %x has the name %s too, and does not answer. If this host takes its place, start it with a new token, made now (`holdfast token create`). "+
			"If that one is only switched off, start it first", m.ID, m.Name)
	}
	return core.ErrUnhealthy.WithHint("member %x (%s) does not answer: start it first. If it is lost for good and this host takes its place, start this one with a new token, made now, and --name %s",
		m.ID, m.Name, m.Name)
}
