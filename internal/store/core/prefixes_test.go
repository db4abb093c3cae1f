package core

import (
	"fmt"
	"slices"
	"testing"

	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

func TestUsageListsTheLargestChildren(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	for _, key := range []string{"/a/1", "/a/1", "/a/2/x", "/b/1", "/c", "/d/1"} {
		m.put(key, "value")
	}
	m.del("/d/", "/d0")
	size := func(key, value string) int64 { return mvcc.VersionBytes([]byte(key), len(value)) }
	total, got, err := m.Prefixes.Usage(m.ctx, m.system, mvcc.SpaceEtcd, "", 2)
	must(t, err)
	children := []PrefixUsage{
		{"/a/", 2, size("/a/1", "value") + size("/a/2/x", "value"), size("/a/1", "value")},
		{"/d/", 0, 0, size("/d/1", "value") + size("/d/1", "")},
	}
	if !slices.Equal(got, children) {
		t.Errorf("got the children %v, want %v", got, children)
	}
	if _, space := m.Storage(mvcc.SpaceEtcd); total.Keys != space.Keys || total.Bytes+total.History != space.Bytes {
		t.Errorf("got the total %+v, want the %d keys and %d bytes of the keyspace", total, space.Keys, space.Bytes)
	}
}

func TestUsageOfAChildSpansSeveralTurns(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	const keys = usageStep + 100
	txn := &state.Txn{Space: mvcc.SpaceEtcd}
	for i := range keys {
		txn.Success = append(txn.Success, state.Op{Put: &state.Put{Space: mvcc.SpaceEtcd, Key: fmt.Append(nil, "big/", i)}})
	}
	_, err := m.Txn(m.ctx, m.system, txn, false)
	must(t, err)
	if _, got, err := m.Prefixes.Usage(m.ctx, m.system, mvcc.SpaceEtcd, "", 1); err != nil || len(got) != 1 || got[0].Keys != keys {
		t.Errorf("got %v (%v), want one child with %d keys", got, err, keys)
	}
}

func TestUsageNeedsPermissionToReadThePrefix(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	m.auth(map[string]storage.Span{"alice": span("a/", "a0")})
	alice := m.login("alice", "pw-alice")
	for prefix, expected := range map[string]error{"a/": nil, "a/b": nil, "a": state.ErrPermissionDenied, "": state.ErrPermissionDenied} {
		_, _, err := m.Prefixes.Usage(m.ctx, alice, mvcc.SpaceEtcd, prefix, 1)
		want(t, err, expected)
	}
}
