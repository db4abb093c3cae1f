package core

import (
	"fmt"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

func undoScope(prefix string) admintypes.UndoScope {
	return admintypes.UndoScope{Prefix: []byte(prefix)}
}

// undoErrors returns the errors of locating, reading and writing a prefix.
func (m *member) undoErrors(who policy.Principal, space mvcc.SpaceID, prefix string) (locate, read, write error) {
	u, scope := UndoOf(m.Core), undoScope(prefix)
	_, locate = u.Locate(m.ctx, who, space, admintypes.UndoTarget{UndoScope: scope, Revision: 1})
	_, read = u.Read(m.ctx, who, space, admintypes.UndoRead{UndoScope: scope})
	_, write = u.Write(m.ctx, who, space, admintypes.UndoWrite{UndoScope: scope, Since: 100, Changes: []admintypes.UndoChange{{Key: []byte(prefix + "k")}}})
	return locate, read, write
}

func TestUndoNeedsThePermissionsOfItsKeys(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	token := m.tokenWith("t", prefixRule(policy.Key, "a/", policy.AllowWrite), prefixRule(policy.Key, "r/", policy.AllowRead),
		prefixRule(policy.Key, "l/", policy.AllowList), prefixRule(policy.Key, "h/", policy.AllowWrite), prefixRule(policy.Key, "h/hidden", policy.Deny))
	m.auth(map[string]storage.Span{"alice": span("a/", "a0")})
	alice, denied := m.login("alice", "pw-alice"), error(state.ErrPermissionDenied)
	for _, c := range []struct {
		who         policy.Principal
		space       mvcc.SpaceID
		prefix      string
		read, write error
	}{
		{alice, mvcc.SpaceEtcd, "a/", nil, nil},
		{alice, mvcc.SpaceEtcd, "a", denied, denied},
		{alice, mvcc.SpaceEtcd, "", denied, denied},
		{alice, mvcc.SpaceCA, "a/", denied, denied},
		{token, mvcc.SpaceConsulKV, "a/", nil, nil},
		{token, mvcc.SpaceConsulKV, "l/", nil, denied},
		{token, mvcc.SpaceConsulKV, "r/", denied, denied},
		{token, mvcc.SpaceConsulKV, "h/", denied, denied},
		{token, mvcc.SpaceConsulKV, "", denied, denied},
		{policy.Principal{}, mvcc.SpaceConsulKV, "a/", denied, denied},
	} {
		locate, read, write := m.undoErrors(c.who, c.space, c.prefix)
		want(t, locate, c.read)
		want(t, read, c.read)
		want(t, write, c.write)
	}
	// The outcome for a key outside the prefix would reveal when that key was written.
	_, err := UndoOf(m.Core).Write(m.ctx, alice, mvcc.SpaceEtcd, admintypes.UndoWrite{UndoScope: undoScope("a/"), Changes: []admintypes.UndoChange{{Key: []byte("b")}}})
	want(t, err, errUndoWrite)
}

func TestUndoOfOneKeyNeedsAndReachesOnlyThatKey(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	m.put("shop", "mine")
	m.put("shop2", "foreign")
	reader := m.tokenWith("t", prefixRule(policy.Key, "shop", policy.AllowRead))
	m.auth(map[string]storage.Span{"alice": storage.KeySpan([]byte("shop"))})
	alice := m.login("alice", "pw-alice")
	u := UndoOf(m.Core)
	exact := func(key string) admintypes.UndoScope { return admintypes.UndoScope{Prefix: []byte(key), Exact: true} }

	_, err := u.Read(m.ctx, alice, mvcc.SpaceEtcd, admintypes.UndoRead{UndoScope: exact("shop2")})
	want(t, err, state.ErrPermissionDenied)
	_, err = u.Read(m.ctx, reader, mvcc.SpaceConsulKV, admintypes.UndoRead{UndoScope: exact("shop")})
	want(t, err, state.ErrPermissionDenied)
	_, err = u.Read(m.ctx, alice, mvcc.SpaceEtcd, admintypes.UndoRead{UndoScope: exact("")})
	want(t, err, errUndoKey)
	_, err = u.Write(m.ctx, alice, mvcc.SpaceEtcd, admintypes.UndoWrite{UndoScope: exact("shop"), Changes: []admintypes.UndoChange{{Key: []byte("shop2")}}})
	want(t, err, errUndoWrite)

	for after, keys := range map[string]int{"": 1, "shop": 0, "shop1": 0} {
		page, err := u.Read(m.ctx, alice, mvcc.SpaceEtcd, admintypes.UndoRead{UndoScope: exact("shop"), After: []byte(after)})
		if err != nil || len(page.Keys) != keys {
			t.Errorf("after %q: got %d keys (%v), want %d", after, len(page.Keys), err, keys)
		}
	}
}

func TestUndoGivesEachEtcdKeyItsOwnRevision(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	w := admintypes.UndoWrite{UndoScope: undoScope("k")}
	for i := range admintypes.MaxUndoChanges {
		change := admintypes.UndoChange{Key: fmt.Appendf(nil, "k%03d", i), Value: []byte("earlier")}
		if i < 20 { // half of these are reverted, and half are deleted
			w.Since = m.put(string(change.Key), "later")
			change.Modified = w.Since
			change.Delete = i%2 == 0
		}
		w.Changes = append(w.Changes, change)
	}

	got, err := UndoOf(m.Core).Write(m.ctx, m.anon, mvcc.SpaceEtcd, w)
	if expected := (admintypes.UndoResult{Restored: 492, Reverted: 10, Deleted: 10}); err != nil || got != expected {
		t.Fatalf("got %+v (%v), want %+v", got, err, expected)
	}
	if revisions := m.put("next", "") - 1 - w.Since; revisions != admintypes.MaxUndoChanges {
		t.Errorf("%d changes took %d revisions, want one each", len(w.Changes), revisions)
	}
}

func TestUndoSkipsOnlyTheKeysThatHaveChanged(t *testing.T) {
	t.Parallel()
	for _, space := range []mvcc.SpaceID{mvcc.SpaceEtcd, mvcc.SpaceConsulKV} {
		m := start(t, nil)
		put := func(key string) int64 { return m.put(key, "other") }
		remove := func(key string) { m.del(key, key+"\x00") }
		if space == mvcc.SpaceConsulKV {
			put = func(key string) int64 { return int64(m.discover(kvSet(key, "other"))) }
			remove = func(key string) { m.discover(catalog.Op{Verb: catalog.KVDelete, Pair: &catalog.Pair{Key: key}}) }
		}
		w := admintypes.UndoWrite{UndoScope: undoScope("k")}
		for i := range 300 {
			w.Changes = append(w.Changes, admintypes.UndoChange{Key: fmt.Appendf(nil, "k%03d", i), Value: []byte("earlier")})
		}
		w.Changes[1].Modified = put("k001")
		w.Changes[2].Modified, w.Changes[2].Delete = put("k002"), true
		w.Since = put("k003") // only the transaction notices this key
		put("k004")
		put("k005")
		remove("k005")
		got, err := UndoOf(m.Core).Write(m.ctx, m.system, space, w)
		if expected := (admintypes.UndoResult{Restored: 295, Reverted: 1, Deleted: 1, Conflicts: 3}); err != nil || got != expected {
			t.Errorf("%s: got %+v (%v), want %+v", space.Name(), got, err, expected)
		}
		page, err := UndoOf(m.Core).Read(m.ctx, m.system, space, admintypes.UndoRead{UndoScope: undoScope("k00"), After: []byte("k000")})
		must(t, err)
		var text string
		for _, k := range page.Keys[:4] {
			text += fmt.Sprintf("%s=%s ", k.Key, k.Value)
		}
		if expected := "k001=earlier k003=other k004=other k006=earlier "; text != expected {
			t.Errorf("%s: got the keys %q, want %q", space.Name(), text, expected)
		}
	}
}

func TestUndoWritesEveryValueThatFitsInAPut(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	largest := int(m.limits.RequestBytes) - state.Size(&state.Put{Key: []byte("a")})
	got, err := UndoOf(m.Core).Write(m.ctx, m.anon, mvcc.SpaceEtcd, admintypes.UndoWrite{Changes: []admintypes.UndoChange{
		{Key: []byte("a"), Value: make([]byte, largest)}, {Key: []byte("b"), Value: make([]byte, largest+1)}, {Key: []byte("c")},
	}})
	if expected := (admintypes.UndoResult{Restored: 2, TooLarge: 1}); err != nil || got != expected {
		t.Errorf("got %+v (%v), want %+v", got, err, expected)
	}
}

func TestUndoDoesNotFillTheStore(t *testing.T) {
	t.Parallel()
	m := start(t, func(o *Options) { o.Limits.QuotaBytes = 100_000 })
	_, err := UndoOf(m.Core).Write(m.ctx, m.anon, mvcc.SpaceEtcd, admintypes.UndoWrite{Changes: []admintypes.UndoChange{{Key: []byte("a"), Value: make([]byte, 200_000)}}})
	want(t, err, state.ErrNoSpace)

	// Each of these changes fits, but they would be in flight together.
	var w admintypes.UndoWrite
	for i := range 100 {
		w.Changes = append(w.Changes, admintypes.UndoChange{Key: fmt.Appendf(nil, "k%03d", i), Value: make([]byte, 2000)})
	}
	_, err = UndoOf(m.Core).Write(m.ctx, m.anon, mvcc.SpaceEtcd, w)
	want(t, err, state.ErrNoSpace)
	must(t, m.tryPut("neighbor", 1000))
}

func TestUndoLocatesNeitherTheFutureNorCompactedHistory(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	first, second := m.put("a", "1"), m.put("a", "2")
	m.compact(second)
	locate := func(target admintypes.UndoTarget) (admintypes.UndoPoint, error) {
		return UndoOf(m.Core).Locate(m.ctx, m.system, mvcc.SpaceEtcd, target)
	}
	for revision, expected := range map[int64]int64{first: 0, second: second} {
		if p, err := locate(admintypes.UndoTarget{Revision: revision}); err != nil || p.Revision != expected {
			t.Errorf("revision %d: got %+v (%v), want revision %d", revision, p, err, expected)
		}
	}
	_, err := locate(admintypes.UndoTarget{Revision: second + 1})
	want(t, err, mvcc.ErrFutureRevision)
	_, err = locate(admintypes.UndoTarget{Time: m.common.clock().Add(time.Minute)})
	want(t, err, errFutureTime)
}
