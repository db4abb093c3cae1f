package core

import (
	"context"
	"testing"

	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

func TestFailoverIsRefusedWhileAnEntryCanUndoIt(t *testing.T) {
	t.Parallel()
	m := startFounded(t, testMember, founding{[]state.Member{{ID: testMember, PeerURLs: []string{"http://a:1"}}}, state.GuardedWritableLevel - 1}, nil)
	r := reopener{m.Core}
	set := func(change state.SetReadOnly) error {
		_, err := m.SetReadOnly(m.ctx, r.system, 0, &change)
		return err
	}
	failover := state.SetReadOnly{On: true, Successor: "b"}

	// Expired, refused and completed requests do not block a failover.
	_, err := r.propose(m.ctx, r.system, &state.Put{Space: mvcc.SpaceSystem, Key: r.keyAt(r.clock().Add(-2 * reopenLifetime))})
	must(t, err)
	must(t, set(failover))
	want(t, set(state.SetReadOnly{Guarded: true}), ErrAlreadyFailedOver)
	must(t, set(state.SetReadOnly{Guarded: true, Successor: "b"}))
	must(t, set(failover))

	// A request whose caller has given up changes nothing, and leaves no announcement.
	canceled, cancel := context.WithCancel(m.ctx)
	cancel()
	if _, err := r.reopen(canceled, &state.SetReadOnly{Guarded: true, Successor: "b"}); err == nil {
		t.Error("a canceled request has succeeded")
	}
	must(t, r.confirmFailover(m.ctx, "b"))

	// A request completes between the failover's entry and its check.
	must(t, set(state.SetReadOnly{Guarded: true, Successor: "b"}))
	want(t, r.confirmFailover(m.ctx, "b"), ErrReopening)

	// A request is in transit.
	_, err = r.propose(m.ctx, r.system, &state.Put{Space: mvcc.SpaceSystem, Key: r.keyAt(r.clock())})
	must(t, err)
	must(t, set(state.SetReadOnly{On: true}))
	want(t, set(failover), ErrReopening)
	if !m.FailedOver() {
		t.Error("the cluster is not read-only for its successor, which may already be running")
	}
	must(t, set(state.SetReadOnly{Guarded: true, Successor: "b"}))
	want(t, set(failover), ErrReopening)
}
