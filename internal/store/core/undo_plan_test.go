package core

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// loseKeys writes 20 keys of 1000 bytes with a prefix, and deletes them. The history of etcd keys then
// becomes old enough to give way. loseKeys returns the request that brings the keys back.
func (m *member) loseKeys(space mvcc.SpaceID, prefix string) admintypes.UndoWrite {
	m.t.Helper()
	w := admintypes.UndoWrite{UndoScope: undoScope(prefix)}
	value := strings.Repeat("v", 1000)
	for i := range 20 {
		key := fmt.Sprintf("%s%02d", prefix, i)
		w.Changes = append(w.Changes, admintypes.UndoChange{Key: []byte(key), Value: []byte(value)})
		if space == mvcc.SpaceEtcd {
			w.Revision = m.put(key, value)
		} else {
			w.Revision = int64(m.discover(kvSet(key, value)))
		}
	}
	w.Plan = planOf(w.Changes)

	if space == mvcc.SpaceEtcd {
		m.del(prefix, prefix+"\xff")
		m.ageHistory()
	} else {
		m.discover(catalog.Op{Verb: catalog.KVDeleteTree, Pair: &catalog.Pair{Key: prefix}})
	}
	w.Since = m.Header(space).Revision
	return w
}

// ageHistory lets all history give way to the quota of a prefix.
func (m *member) ageHistory() {
	m.pass(time.Minute)
	m.put("other", "")
	m.pass(2 * prefixRetention)
}

// refusedUndo checks that an undo fails without a write, and returns the lines of its remedy.
func (m *member) refusedUndo(who policy.Principal, space mvcc.SpaceID, w admintypes.UndoWrite) []string {
	m.t.Helper()
	before := m.Header(space).Revision
	_, err := UndoOf(m.Core).Write(m.ctx, who, space, w)
	want(m.t, err, state.ErrNoSpace)
	if after := m.Header(space).Revision; after != before {
		m.t.Fatalf("the refused undo has written %d revisions, want none", after-before)
	}
	return strings.Split(fault.From(err).Hint, "\n  ")[1:]
}

// follow carries out the lines of a remedy.
func (m *member) follow(space mvcc.SpaceID, remedy []string) {
	m.t.Helper()
	for _, line := range remedy {
		words := strings.Fields(line)
		size, err := userfile.ParseSize(words[len(words)-1])
		must(m.t, err)
		if strings.HasPrefix(line, "holdfast quota set --keyspace "+space.Name()) {
			_, err = m.Prefixes.SetQuota(m.ctx, m.system, Quota{space, words[len(words)-2], size})
			must(m.t, err)
		} else {
			m.limits.QuotaBytes = size
		}
	}
}

func (m *member) completeUndo(space mvcc.SpaceID, w admintypes.UndoWrite) {
	m.t.Helper()
	got, err := UndoOf(m.Core).Write(m.ctx, m.anon, space, w)
	if err != nil || got.Restored != int64(len(w.Changes)) {
		m.t.Fatalf("got %+v (%v), want %d restored keys", got, err, len(w.Changes))
	}
}

func (m *member) wantReadable(revision int64) {
	m.t.Helper()
	if compacted := m.etcdSpace().Compacted; compacted > revision {
		m.t.Fatalf("compacted at %d, but the undo reads revision %d", compacted, revision)
	}
}

func TestUndoThatExceedsThePrefixQuotaLeavesRoomForItsHistory(t *testing.T) {
	t.Parallel()
	m := start(t, serverDefaults)
	m.limit(mvcc.SpaceEtcd, "a/", 30_000)
	m.keepMeasuring()
	w := m.loseKeys(mvcc.SpaceEtcd, "a/")

	m.refusedUndo(m.anon, mvcc.SpaceEtcd, w)

	must(t, m.tryPut("a/application", 1000))
	m.wantReadable(w.Revision)
}

func TestRefusedUndoNamesEveryQuotaWithASufficientSize(t *testing.T) {
	t.Parallel()
	for _, space := range []mvcc.SpaceID{mvcc.SpaceEtcd, mvcc.SpaceConsulKV} {
		t.Run(space.Name(), func(t *testing.T) {
			m := start(t, func(o *Options) {
				serverDefaults(o)
				o.Limits.QuotaBytes = -1
				o.Limits.RequestBytes = smallQuota
			})
			first, second := m.loseKeys(space, "a/x/"), m.loseKeys(space, "a/y/")
			m.limit(space, "a/", 75_000) // It has room for either prefix, but not for both.
			m.limit(space, "a/x/", 30_000)
			m.limit(space, "a/y/1", 15_000)
			m.limit(space, "a/y/0", 30_000)
			m.limit(space, "b/", 1)
			first.Plan = append(first.Plan, second.Plan...)

			remedy := m.refusedUndo(m.anon, space, first)

			var named []string
			for _, line := range remedy {
				named = append(named, strings.Fields(line)[5])
			}
			if expected := []string{"a/", "a/x/", "a/y/1"}; !slices.Equal(named, expected) {
				t.Fatalf("got the remedy %q, want commands for %q", remedy, expected)
			}
			m.follow(space, remedy)
			m.completeUndo(space, first)
			m.completeUndo(space, second)
		})
	}
}

func TestRecommendedQuotaOfAPrefixKeepsItsFreeRoom(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	w := m.loseKeys(mvcc.SpaceEtcd, "a/")
	m.limit(mvcc.SpaceEtcd, "a/", 40_000)
	room := 40_000 - m.meters.all()[0].used.Load()

	m.follow(mvcc.SpaceEtcd, m.refusedUndo(m.anon, mvcc.SpaceEtcd, w))
	m.completeUndo(mvcc.SpaceEtcd, w)

	const key = "a/application"
	must(t, m.tryPut(key, int(room-mvcc.VersionBytes([]byte(key), 0))))
}

func TestRecommendedQuotaOfTheStoreSuffices(t *testing.T) {
	t.Parallel()
	for _, onDemand := range []bool{false, true} {
		m := start(t, func(o *Options) {
			o.Limits.QuotaBytes = 30_000
			o.Compaction.OnDemand = onDemand
		})
		w := m.loseKeys(mvcc.SpaceEtcd, "a/")

		m.follow(mvcc.SpaceEtcd, m.refusedUndo(m.anon, mvcc.SpaceEtcd, w))

		m.completeUndo(mvcc.SpaceEtcd, w)
	}
}

func TestUndoCanFillAPrefixToTheByte(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	w := m.loseKeys(mvcc.SpaceEtcd, "a/")
	m.limit(mvcc.SpaceEtcd, "a/", 1)
	exact := m.meters.all()[0].used.Load() + 20*w.Plan[0].Bytes

	m.limit(mvcc.SpaceEtcd, "a/", exact-1)
	m.refusedUndo(m.anon, mvcc.SpaceEtcd, w)

	m.limit(mvcc.SpaceEtcd, "a/", exact)
	m.completeUndo(mvcc.SpaceEtcd, w)
}

func TestPlanCountsWhatEncryptionAdds(t *testing.T) {
	t.Parallel()
	const prefix = "/registry/secrets/shop/"
	m := startEncrypting(t, nil)
	m.declare("box:key1")
	w := m.loseKeys(mvcc.SpaceEtcd, prefix)
	m.limit(mvcc.SpaceEtcd, prefix, 1)
	m.put("/registry/secrets/other/empty", "")
	overhead := int64(len(m.stored("/registry/secrets/other/empty")))
	exact := m.meters.all()[0].used.Load() + 20*(w.Plan[0].Bytes+overhead)

	m.limit(mvcc.SpaceEtcd, prefix, exact-1)
	m.refusedUndo(m.anon, mvcc.SpaceEtcd, w)

	m.limit(mvcc.SpaceEtcd, prefix, exact)
	m.completeUndo(mvcc.SpaceEtcd, w)
}

func TestPlanIsCheckedBeforeThePrefixHasBeenMeasured(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	w := m.loseKeys(mvcc.SpaceEtcd, "a/")
	_, err := m.Prefixes.SetQuota(m.ctx, m.system, Quota{mvcc.SpaceEtcd, "a/", 30_000})
	must(t, err)

	m.refusedUndo(m.anon, mvcc.SpaceEtcd, w)
}

func TestHistoryBeforeTheRevisionOfAnUndoGivesWayToIt(t *testing.T) {
	t.Parallel()
	m := start(t, serverDefaults)
	m.limit(mvcc.SpaceEtcd, "a/", 50_000)
	m.keepMeasuring()
	m.rewrite("a/counter", 20)
	w := m.loseKeys(mvcc.SpaceEtcd, "a/x/")

	m.completeUndo(mvcc.SpaceEtcd, w)

	m.wantReadable(w.Revision)
}

func TestWritesOfAnUndoWithoutAHoldNeverCompactItsRevision(t *testing.T) {
	t.Parallel()
	for name, limit := range map[string]func(*member){
		"store":  func(m *member) { m.limits.QuotaBytes = 30_000 },
		"prefix": func(m *member) { m.limit(mvcc.SpaceEtcd, "a/", 30_000) },
	} {
		t.Run(name, func(t *testing.T) {
			m := start(t, serverDefaults)
			limit(m)
			m.keepMeasuring()
			w := m.loseKeys(mvcc.SpaceEtcd, "a/")
			changes := w.Changes
			w.Plan = nil // as if other writes had used up the room after the check

			var err error
			for i := 0; err == nil && i < len(changes); i++ {
				w.Changes = changes[i : i+1]
				_, err = UndoOf(m.Core).Write(m.ctx, m.anon, mvcc.SpaceEtcd, w)
			}

			want(t, err, state.ErrNoSpace)
			m.wantReadable(w.Revision)
		})
	}
}

func TestRequestWithoutARevisionIsItsOwnPlanAndCompactsNothing(t *testing.T) {
	t.Parallel()
	m := start(t, serverDefaults)
	m.limit(mvcc.SpaceEtcd, "a/", 30_000)
	m.keepMeasuring()
	w := m.loseKeys(mvcc.SpaceEtcd, "a/")
	w.Plan = nil
	w.Revision = 0

	m.follow(mvcc.SpaceEtcd, m.refusedUndo(m.anon, mvcc.SpaceEtcd, w))

	m.completeUndo(mvcc.SpaceEtcd, w)
	m.wantReadable(0)
}

func TestUndoThatOnlyDeletesSucceedsAboveAQuota(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	revision := m.put("a/1", "created")
	m.limit(mvcc.SpaceEtcd, "a/", 1)
	changes := []admintypes.UndoChange{{Key: []byte("a/1"), Delete: true, Modified: revision}}

	w := admintypes.UndoWrite{UndoScope: undoScope("a/"), Since: revision, Revision: 1, Changes: changes, Plan: planOf(changes)}
	if got, err := UndoOf(m.Core).Write(m.ctx, m.anon, mvcc.SpaceEtcd, w); err != nil || got.Deleted != 1 {
		t.Errorf("got %+v (%v), want one deleted key", got, err)
	}
}

func TestUndoRevealsNoUsageOfAPrefixThatItsCallerMayNotRead(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	w := m.loseKeys(mvcc.SpaceEtcd, "a/x/")
	m.limit(mvcc.SpaceEtcd, "a/", 30_000)
	m.limit(mvcc.SpaceEtcd, "a/x/1", smallQuota)
	m.limit(mvcc.SpaceEtcd, "b/", 1)
	m.auth(map[string]storage.Span{"alice": span("a/x/", "a/x0")})
	alice := m.login("alice", "pw-alice")

	if remedy := m.refusedUndo(alice, mvcc.SpaceEtcd, w); !slices.Equal(remedy, []string{hiddenQuota}) {
		t.Errorf("got the remedy %q, want neither a prefix nor a size", remedy)
	}

	foreign := admintypes.UndoWrite{UndoScope: w.UndoScope, Plan: []admintypes.UndoPart{{Key: []byte("b/1"), Keys: 1, Bytes: 1000}}}
	if _, err := UndoOf(m.Core).Write(m.ctx, alice, mvcc.SpaceEtcd, foreign); err != nil {
		t.Errorf("a plan for another application's key gives %v, want no sign of its quota", err)
	}

	page, err := UndoOf(m.Core).Read(m.ctx, alice, mvcc.SpaceEtcd, admintypes.UndoRead{UndoScope: w.UndoScope})
	if err != nil || len(page.Quotas) != 1 || string(page.Quotas[0]) != "a/x/1" {
		t.Errorf("got the quotas %q (%v), want only the quota within the scope", page.Quotas, err)
	}
}

func TestInvalidPlanIsRefused(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	key := []byte("a")
	for _, part := range []admintypes.UndoPart{{Keys: 1, Bytes: 1}, {Key: key, Keys: -1, Bytes: 1}, {Key: key, Keys: 1, Bytes: -1}, {Key: key, Keys: 1, Bytes: 1 << 62}} {
		_, err := UndoOf(m.Core).Write(m.ctx, m.anon, mvcc.SpaceEtcd, admintypes.UndoWrite{Plan: []admintypes.UndoPart{part}})
		want(t, err, errUndoPlan)
	}
}
