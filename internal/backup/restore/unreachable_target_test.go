package restore

import (
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
)

func TestTimeBeforeFirstBackupIsRejected(t *testing.T) {
	t.Parallel()
	s := newScheduled(t)
	s.refuses(Options{Time: s.now().Add(-time.Hour)}, ErrNothing, "backup")
}

func TestRevisionWithinLeaseExpirationsIsRejected(t *testing.T) {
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

	from, err := Find(t.Context(), Options{From: s.dir, Now: s.now, Keys: backupfile.Keys{Code: &s.codes[0]}, Revision: a.revision + 3})
	check(t, err)
	const want = "within a batch of lease expirations"
	if _, err := from.Load(t.Context(), memoryEngine(t)); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got error %v, want %q", err, want)
	}
}
