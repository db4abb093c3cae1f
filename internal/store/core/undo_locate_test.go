package core

import (
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// change makes the writes of a text such as "a=1 -a", which sets the key a and then deletes it.
func (m *member) change(space mvcc.SpaceID, writes string) {
	m.t.Helper()
	for write := range strings.FieldsSeq(writes) {
		key, value, isPut := strings.Cut(strings.TrimPrefix(write, "-"), "=")
		switch {
		case space == mvcc.SpaceEtcd && isPut:
			m.put(key, value)
		case space == mvcc.SpaceEtcd:
			m.del(key, key+"\x00")
		case isPut:
			m.discover(kvSet(key, value))
		default:
			m.discover(catalog.Op{Verb: catalog.KVDelete, Pair: &catalog.Pair{Key: key}})
		}
	}
}

func TestUndoLocatesATimeOnlyIfTheHistoryKnowsWhatToWrite(t *testing.T) {
	t.Parallel()
	revert := admintypes.UndoActions{RevertChanged: true}
	remove := admintypes.UndoActions{DeleteCreated: true}
	for _, c := range []struct {
		name          string
		around, later string // the writes in the target's second, and afterward
		actions       admintypes.UndoActions
		known         bool
	}{
		{name: "overwritten", around: "a/k=new", later: "-a/k"},
		{name: "deleted", around: "-a/k"},
		{name: "created and deleted", around: "a/brief=1 -a/brief"},
		{name: "changed and changed back", around: "a/k=new a/k=old", later: "-a/k"},
		{name: "to be reverted", around: "a/k=new", actions: revert},
		{name: "to be deleted", around: "a/created=1", actions: remove},
		{name: "kept anyway", around: "a/k=new a/created=1", known: true},
		{name: "not to be reverted", around: "a/k=new", actions: remove, known: true},
		{name: "not to be deleted", around: "a/created=1", actions: revert, known: true},
		{name: "same value", around: "a/k=old", later: "-a/k", known: true},
		{name: "other prefix", around: "b/k=1 -b/k", later: "-a/k", actions: revert, known: true},
	} {
		for _, space := range []mvcc.SpaceID{mvcc.SpaceEtcd, mvcc.SpaceConsulKV} {
			m := start(t, nil)
			m.change(space, "a/k=old")
			m.pass(1100 * time.Millisecond)
			m.change(space, "first=1 "+c.around)
			at := m.time.Now().Add(100 * time.Millisecond)
			m.pass(200 * time.Millisecond)
			m.change(space, "last=1")
			m.pass(time.Second)
			m.change(space, c.later)

			target := admintypes.UndoTarget{UndoScope: undoScope("a/"), Time: at, Actions: &c.actions}
			p, err := UndoOf(m.Core).Locate(m.ctx, m.system, space, target)
			must(t, err)
			if (p.Revision != 0) != c.known || (p.Between == nil) != c.known {
				t.Errorf("%s, %s: got %+v, want a revision: %v", space.Name(), c.name, p, c.known)
			}

			target.Time = at.Truncate(time.Second)
			if p, err := UndoOf(m.Core).Locate(m.ctx, m.system, space, target); err != nil || p.Revision == 0 {
				t.Errorf("%s, %s: got %+v (%v), want a revision for a full second", space.Name(), c.name, p, err)
			}
		}
	}
}
