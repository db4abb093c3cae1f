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
	on := func(successor string) error {
		_, err := m.MakeReadOnly(m.ctx, r.system, 0, successor)
		return err
	}
	off := func() error {
		_, err := m.MakeWritable(m.ctx, r.system, 0, *m.AppliedReadOnly())
		return err
	}

	// Expired, refused and completed requests do not block a failover.
	_, err := r.propose(m.ctx, r.system, &state.Put{Space: mvcc.SpaceSystem, Key: r.keyAt(r.clock().Add(-2 * ReopenLifetime))})
	must(t, err)
	must(t, on("b"))
	_, err = r.reopen(m.ctx, state.ReadOnly{})
	want(t, err, ErrAlreadyFailedOver)
	must(t, off())
	must(t, on("b"))

	// A request whose caller has given up changes nothing, and leaves no announcement.
	canceled, cancel := context.WithCancel(m.ctx)
	cancel()
	if _, err := r.reopen(canceled, *m.AppliedReadOnly()); err == nil {
		t.Error("a canceled request has succeeded")
	}
	_, err = r.confirmFailover(m.ctx, "b")
	must(t, err)

	// A request completes between the failover's entry and its check.
	must(t, off())
	_, err = r.confirmFailover(m.ctx, "b")
	want(t, err, ErrReopening)

	// If a delayed entry then restores the mode, the standby needs the writes up to that entry.
	delayed, err := call[uint64](r.base, m.ctx, r.system, &state.SetReadOnly{On: true, Successor: "b"})
	must(t, err)
	if index, err := r.confirmFailover(m.ctx, "b"); index != delayed {
		t.Errorf("got index %d and error %v, want index %d", index, err, delayed)
	}
	must(t, off())

	// A request is in transit.
	_, err = r.propose(m.ctx, r.system, &state.Put{Space: mvcc.SpaceSystem, Key: r.keyAt(r.clock())})
	must(t, err)
	must(t, on(""))
	want(t, on("b"), ErrReopening)
	if !m.FailedOver() {
		t.Error("the cluster is not read-only for its successor, which may already be running")
	}
	must(t, off())
	want(t, on("b"), ErrReopening)
}
