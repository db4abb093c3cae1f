package state

import (
	"errors"
	"testing"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// TestReadOnly: a read-only cluster refuses every change of clients' data and nothing else, remembers it over a restart, and can be writable
// again.
func TestReadOnly(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	system, client := policy.NewSystem("x"), policy.NewAnonymous()
	for _, m := range threeMembers() {
		b.must(&MemberPublish{ID: m.ID, FeatureLevel: MaxLevel})
	}
	b.must(&RaiseLevel{Level: MaxLevel})
	b.must(&LeaseGrant{ID: 7, TTL: 60})
	on := b.do(system, &SetReadOnly{On: true, Successor: "https://b:2379"})
	if index, ok := on.Value.(uint64); !ok || index != b.machine.Applied() {
		t.Fatalf("%+v", on)
	}
	if b.do(client, &SetReadOnly{}).Err == nil {
		t.Error("a client may make the cluster writable")
	}
	for successor, refused := range map[string]bool{"https://c:2379": true, "https://b:2379": false, "": false} {
		if v := b.must(&SetReadOnly{On: true, Successor: successor}); v == uint64(0) != refused {
			t.Errorf("%q takes over too: %d", successor, v)
		}
	}
	one := storage.KeySpan([]byte("k"))
	refused := []Request{
		etcdPut("k", "v"), &Delete{Space: mvcc.SpaceEtcd, Span: one}, &LeaseGrant{ID: 8, TTL: 60}, &LeaseRevoke{IDs: []int64{7}},
		&Txn{Space: mvcc.SpaceEtcd, Failure: []Op{{Put: &Put{Space: mvcc.SpaceEtcd, Key: []byte("k")}}}},
		&AuthChange{Op: UserAdd, User: "u", Hash: []byte("h")},
		&ConsulTxn{Ops: []catalog.Op{{Verb: catalog.KVSet, Pair: &catalog.Pair{Key: "k"}}}},
	}
	accepted := []Request{
		&Txn{Space: mvcc.SpaceEtcd, Success: []Op{{Range: &mvcc.Query{Span: one}}}},
		&Compact{Space: mvcc.SpaceEtcd, Revision: b.machine.Space(mvcc.SpaceEtcd).Revision()},
	}
	for _, r := range refused {
		for _, who := range []policy.Principal{client, system} { // the cluster itself neither: an expired lease would take a revision
			if err := b.do(who, r).Err; !errors.Is(err, errReadOnly) {
				t.Errorf("%T by %v: %v", r, who, err)
			}
		}
	}
	for _, r := range accepted {
		if err := b.do(client, r).Err; err != nil {
			t.Errorf("%T: %v", r, err)
		}
	}
	if err := b.do(system, &Put{Space: mvcc.SpaceCA, Key: []byte("revoked/a/1")}).Err; err != nil {
		t.Errorf("a revocation: %v", err)
	}
	if !errors.Is(b.machine.CheckWritable(), errReadOnly) {
		t.Error("nobody is told that the cluster is read-only")
	}
	again, err := Open(b.machine.Engine(), Options{})
	if err != nil {
		t.Fatal(err)
	}
	if r := again.ReadOnly(); r == nil || r.Successor != "https://b:2379" {
		t.Errorf("after a restart: %+v", r)
	}
	if err := again.Close(); err != nil {
		t.Error(err)
	}
	b.must(&SetReadOnly{})
	if err := b.do(client, etcdPut("k", "v")).Err; err != nil || b.machine.ReadOnly() != nil {
		t.Errorf("writable again: %v", err)
	}
}

// TestReadOnlyNeedsLevel: a member that does not know the command would accept writes that the others refuse.
func TestReadOnlyNeedsLevel(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	if err := b.do(policy.NewSystem("x"), &SetReadOnly{On: true}).Err; !errors.Is(err, ErrFeatureLevel) {
		t.Errorf("below its level: %v", err)
	}
}
