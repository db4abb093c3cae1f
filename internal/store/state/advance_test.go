package state

import (
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// A member, a standby and a restore group the entries around the jump differently.
func TestAdvanceDoesNotDependOnTheGroupingOfEntries(t *testing.T) {
	t.Parallel()
	const jump = 365 * 86400 * 100_000
	requests := []Request{
		etcdPut("a", "1"), etcdPut("a", "2"), etcdPut("b", "1"),
		&AdvanceRevisions{Time: time.Date(2027, time.January, 1, 0, 0, 0, 0, time.UTC).UnixMicro()},
		etcdPut("a", "3"), &Delete{Space: mvcc.SpaceEtcd, Span: storage.KeySpan([]byte("b"))},
		&Compact{Space: mvcc.SpaceEtcd, Revision: jump + 1},
	}
	var entries []Entry
	for i, r := range requests {
		data, err := EncodeBatch(Proposal{Member: 1, Boot: 1, Seq: uint64(i) + 1}, []Call{{Who: policy.NewSystem("test"), Request: r}})
		testkit.Check(t, err)
		entries = append(entries, Entry{Index: uint64(i) + 1, Term: 1, Data: data})
	}

	for size := 1; size <= len(entries); size++ {
		e := openEngine(t, vfs.NewMem())
		testkit.Check(t, Bootstrap(e, 1, []Member{{ID: 1, PeerURLs: []string{"https://a"}}}, AdvanceLevel, true))
		m, err := Open(e, Options{})
		testkit.Check(t, err)

		var revisions []int64
		for group := range slices.Chunk(entries, size) {
			out, err := m.Apply(group)
			testkit.Check(t, err)
			for _, r := range out.Events[mvcc.SpaceEtcd] {
				revisions = append(revisions, r.Revision)
			}
		}

		if want := []int64{2, 3, 4, jump + 1, jump + 2}; !slices.Equal(revisions, want) {
			t.Errorf("groups of %d: the events have the revisions %v, want %v", size, revisions, want)
		}
		// The history has the last version of b and its tombstone.
		if got, want := m.Space(mvcc.SpaceEtcd).Bytes(), 3*mvcc.VersionBytes([]byte("a"), 1)-1; got != want {
			t.Errorf("groups of %d: the space has %d bytes, want %d", size, got, want)
		}
		for _, id := range []mvcc.SpaceID{mvcc.SpaceConsulKV, mvcc.SpaceCatalog} {
			if s := m.Space(id); s.Revision() != jump || s.CompactRevision() != jump {
				t.Errorf("groups of %d: %s is at %d and compacted at %d, want %d", size, id.Name(), s.Revision(), s.CompactRevision(), jump)
			}
		}
		testkit.Check(t, m.Close())
		testkit.Check(t, e.Close())
	}
}
