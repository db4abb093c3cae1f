package core

import (
	"context"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// AuthorityHistory returns the changes to a key range of SpaceCA that this member has applied. See
// mvcc.Space.Events.
func (c *Core) AuthorityHistory(ctx context.Context, who policy.Principal, span storage.Span, from, to int64, maxBytes int) (events []mvcc.RevisionEvents, next int64, err error) {
	if err := c.checkRead(ctx, true); err != nil {
		return nil, 0, err
	}
	err = c.read(who, func(m *state.Machine, who policy.Principal) (err error) {
		if err := m.AuthorizeRead(who, mvcc.SpaceCA, span); err != nil {
			return err
		}
		events, next, err = m.Space(mvcc.SpaceCA).Events(m.Engine(), span, from, to, 0, maxBytes)
		return err
	})
	if err != nil {
		c.refused(who, "history", err)
	}
	return events, next, err
}
