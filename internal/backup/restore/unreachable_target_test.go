package restore

import (
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
)

func TestTimeBeforeFirstBackupIsRejected(t *testing.T) {
	t.Parallel()
	s := newScheduled(t)
	s.refuses(Options{Time: s.now().Add(-time.Hour)}, ErrNothing, "backup")
}

func TestRevisionWithinLeaseExpirationsIsRestored(t *testing.T) {
	t.Parallel()
	s := newScheduled(t)
	a := s.write("a")
	var calls []state.Call
	for _, r := range []state.Request{
		&state.LeaseGrant{ID: 1, TTL: 60}, &state.Put{Space: mvcc.SpaceEtcd, Key: []byte("b"), Lease: 1},
		&state.LeaseGrant{ID: 2, TTL: 60}, &state.Put{Space: mvcc.SpaceEtcd, Key: []byte("c"), Lease: 2},
		&state.LeaseRevoke{IDs: []int64{1, 2}, Expired: true}, // the third and fourth revisions after a
	} {
		calls = append(calls, state.Call{Who: testSystem(), Request: r})
	}
	data, err := state.EncodeBatch(state.Proposal{Member: 1, Boot: 2, Seq: 1}, calls)
	check(t, err)
	entries, _, _ := s.log.AppliedAfter(0, 0)
	s.start(append(entries, replica.Entry{Term: s.log.Status().Term, Data: data}))
	s.cover()

	for after, want := range map[int64]string{2: "a b c", 3: "a c", 4: "a"} {
		s.restores(Options{Revision: a.revision + after}, want)
	}
}
