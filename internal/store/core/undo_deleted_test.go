package core

import (
	"fmt"
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

func TestDeletedKeysNeedThePermissionsOfAnUndo(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	reader := m.tokenWith("t", prefixRule(policy.Key, "a/", policy.AllowRead))
	m.auth(map[string]storage.Span{"alice": span("a/", "a0")})
	alice := m.login("alice", "pw-alice")
	list := func(who policy.Principal, space mvcc.SpaceID, prefix string) error {
		_, err := UndoOf(m.Core).Read(m.ctx, who, space, admintypes.UndoRead{UndoScope: undoScope(prefix), Deleted: true})
		return err
	}

	must(t, list(alice, mvcc.SpaceEtcd, "a/"))
	want(t, list(alice, mvcc.SpaceEtcd, "a"), state.ErrPermissionDenied)
	want(t, list(reader, mvcc.SpaceConsulKV, "a/"), state.ErrPermissionDenied)
}

func TestDeletedKeysArePaged(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	const keys = deletedPageKeys + 5
	for i := range keys {
		m.put(fmt.Sprintf("a/%03d", i), "last")
	}
	deleted := m.del("a/", "a0")

	q := admintypes.UndoRead{UndoScope: undoScope("a/"), Deleted: true}
	found := 0
	for more := true; more; {
		page, err := UndoOf(m.Core).Read(m.ctx, m.system, mvcc.SpaceEtcd, q)
		must(t, err)
		for _, k := range page.Keys {
			if string(k.Key) != fmt.Sprintf("a/%03d", found) || string(k.Value) != "last" || k.Deleted != deleted {
				t.Fatalf("key %d is %+v, want the value \"last\", deleted at revision %d", found, k, deleted)
			}
			found++
		}
		q.After, more = page.After, page.More
	}
	if found != keys {
		t.Errorf("found %d keys, want %d", found, keys)
	}

	q.Revision = deleted
	_, err := UndoOf(m.Core).Read(m.ctx, m.system, mvcc.SpaceEtcd, q)
	want(t, err, errDeletedRevision)
}
