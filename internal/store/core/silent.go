package core

import (
	"context"
	"slices"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/state"
)

// Disconnected returns the members that this member is not connected to.
func (m *Membership) Disconnected() []state.Member {
	return slices.DeleteFunc(slices.Clone(m.memberList()), func(x state.Member) bool { return x.ID == m.member || !m.connectedSince(x.ID).IsZero() })
}

// responseTimeout is how long Unresponsive waits for a member.
const responseTimeout = 2 * time.Second

// Unresponsive returns those of the given members that do not respond now. Unlike Disconnected, it
// includes a member that has just frozen or lost its network, whose connection has not timed out yet.
func (m *Membership) Unresponsive(ctx context.Context, ids []uint64) (silent []uint64) {
	ctx, cancel := context.WithTimeout(ctx, responseTimeout)
	defer cancel()

	errs := make([]error, len(ids))
	var calls sync.WaitGroup
	for i, id := range ids {
		if id != m.member {
			calls.Go(func() { _, errs[i] = m.peers.Call(ctx, id, methodApplied, nil) })
		}
	}
	calls.Wait()

	for i, err := range errs {
		if err != nil && fault.From(err).Kind != fault.Unsupported { // an earlier release lacks the method
			silent = append(silent, ids[i])
		}
	}
	return silent
}
