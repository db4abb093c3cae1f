package state

import (
	"errors"
	"reflect"
	"testing"

	"holdfast.dev/holdfast/internal/security/policy"
)

// TestMemberProgress: a member keeps its first directory, and its acknowledged index only grows. Both survive a restart, are part of
// a snapshot, and are deleted with the member.
func TestMemberProgress(t *testing.T) {
	b := newBench(t)
	tell := func(p ...Progress) Request { return &MemberProgress{Members: p} }
	if r := b.do(policy.NewSystem("x"), tell(Progress{Member: 1, Directory: 10})); !errors.Is(r.Err, ErrFeatureLevel) {
		t.Fatalf("below its level: %+v", r)
	}
	for _, m := range threeMembers() {
		b.must(&MemberPublish{ID: m.ID, Name: "n", FeatureLevel: ProgressLevel})
	}
	b.must(&RaiseLevel{Level: ProgressLevel})
	if r := b.do(policy.NewAnonymous(), tell(Progress{Member: 1, Directory: 10})); r.Err == nil {
		t.Fatal("a client tells what members have")
	}
	b.must(tell(Progress{1, 10, 300, 2}, Progress{2, 20, 0, 0}, Progress{9, 90, 1, 1}, Progress{3, 0, 5, 5}))
	b.must(tell(Progress{1, 11, 400, 3}, Progress{2, 20, 7, 1}))
	b.must(tell(Progress{1, 10, 299, 2}))
	b.must(&MemberPublish{ID: 1, Name: "again", FeatureLevel: ProgressLevel})
	check := func(what string, m *Machine) {
		t.Helper()
		for id, want := range map[uint64]Progress{1: {1, 10, 300, 2}, 2: {2, 20, 7, 1}, 3: {}, 9: {}} {
			if got := m.Progress(id); got != want {
				t.Errorf("%s: member %d: %+v, want %+v", what, id, got, want)
			}
		}
	}
	check("applied", b.machine)
	b.reopen()
	check("opened again", b.machine)
	check("in a snapshot", b.copy().machine)

	conf, err := EncodeConf(ConfCommand{Who: policy.NewSystem("x"), Proposal: Proposal{Member: 1, Boot: 99, Seq: 1}, Change: ConfChange{Op: ConfRemove, Member: Member{ID: 1}}})
	if err != nil {
		t.Fatal(err)
	}
	b.index++
	if out := b.apply(Entry{Index: b.index, Term: 1, Conf: conf}); out.Confs[0].Err != nil {
		t.Fatal(out.Confs[0].Err)
	}
	if _, ok, err := b.engine.Get(progressKey(1), nil); ok || err != nil {
		t.Errorf("the row of a removed member stays: %v", err)
	}
}

func TestMemberProgressEncoding(t *testing.T) {
	want := &MemberProgress{Members: []Progress{{1, 1 << 63, 300, 2}, {2, 5, 0, 0}}}
	data, err := EncodeBatch(Proposal{Member: 1, Boot: 2, Seq: 3}, []Call{{policy.NewSystem("x"), want}, {policy.NewSystem("x"), &MemberProgress{}}})
	if err != nil {
		t.Fatal(err)
	}
	batch, err := DecodeBatch(data)
	if err != nil || !reflect.DeepEqual(batch.Calls[0].Request, want) || !reflect.DeepEqual(batch.Calls[1].Request, &MemberProgress{}) {
		t.Fatalf("%+v, %v", batch, err)
	}
	for n := range data { // cut anywhere, it is no batch
		if _, err := DecodeBatch(data[:n]); err == nil {
			t.Fatalf("%d of %d bytes are a batch", n, len(data))
		}
	}
}
