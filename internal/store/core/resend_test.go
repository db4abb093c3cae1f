package core

import (
	"bytes"
	"context"
	"testing"

	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// inFlight starts a put, and returns its batch, which the log has taken but not applied.
func (m *member) inFlight(ctx context.Context) (batch []byte, wait func() error) {
	m.loop.set(func() { m.loop.hold = true })
	wait = later(m.t, func() error {
		_, err := m.Put(ctx, m.anon, &state.Put{Space: mvcc.SpaceEtcd, Key: []byte("a"), Value: []byte("1")})
		return err
	})
	testkit.Until(m.t, "the put is queued", func() (ok bool) { batch, ok = m.Next(1 << 20); return ok })
	return batch, wait
}

func TestBatchWithUnknownOutcomeIsAppliedOnce(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	first, wait := m.inFlight(m.ctx)
	again := first
	for _, reason := range []error{replica.ErrLeaderChanged, replica.ErrDropped} {
		m.Lost(again, reason)
		if again, _ = m.Next(1 << 20); !bytes.Equal(again, first) {
			t.Fatalf("after %q: the next batch is %x, want %x", reason, again, first)
		}
	}
	m.loop.apply(again)
	must(t, wait())
	m.loop.apply(first)
	if rev := m.Header(mvcc.SpaceEtcd).Revision; rev != 2 {
		t.Errorf("the revision is %d, want 2", rev)
	}
}

func TestBatchIsNotResent(t *testing.T) {
	t.Parallel()
	check := func(m *member, batch []byte, when string) {
		m.Lost(batch, replica.ErrLeaderChanged)
		if _, ok := m.Next(1 << 20); ok {
			t.Errorf("a batch was resent %s", when)
		}
	}
	m := start(t, nil)
	ctx, cancel := context.WithCancel(m.ctx)
	batch, wait := m.inFlight(ctx)
	cancel()
	want(t, wait(), context.Canceled)
	check(m, batch, "after its caller left")

	m.proposeAsLeader(&state.LeaseRevoke{IDs: []int64{1}, Expired: true}, internalProposal{term: 1, then: func(state.Result) {}})
	batch, _ = m.Next(1 << 20)
	check(m, batch, "with an expiry that a previous leader decided")

	_, m = pairAt(t, state.ResendLevel-1)
	batch, wait = m.inFlight(m.ctx)
	check(m, batch, "below the feature level")
	m.loop.apply(batch)
	must(t, wait())
}
