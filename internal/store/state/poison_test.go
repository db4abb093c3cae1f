package state

import (
	"bytes"
	"errors"
	"fmt"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

// poisoned panics in the middle of every command that writes something of that name.
func poisoned(name []byte) {
	if bytes.Contains(name, []byte("poison")) {
		var nothing []int
		_ = nothing[len(name)]
	}
}

// poisonBench is a bench with a defect.
func poisonBench(t testing.TB, level uint32) *bench {
	b := encryptedBench(t)
	if level > b.machine.FeatureLevel() {
		b.must(&RaiseLevel{Level: level})
	}
	b.machine.testHook = poisoned
	return b
}

// content is the machine's state without the applied index and the refusals.
func (b *bench) content() map[string]string {
	rows := map[string]string{}
	it, err := b.engine.NewIter(storage.Span{})
	if err != nil {
		b.t.Fatal(err)
	}
	for ok := it.First(); ok; ok = it.Next() {
		if key := it.Key(); key[0] != machineSpace || !strings.ContainsRune("ipSW", rune(key[1])) {
			rows[string(key)] = string(it.Value())
		}
	}
	if err := it.Close(); err != nil {
		b.t.Fatal(err)
	}
	return rows
}

// TestPoisonRefused: a command that panics half way is refused. It changes nothing on disk or in memory, and the other commands of its
// entry are applied.
func TestPoisonRefused(t *testing.T) {
	b := poisonBench(t, levelRefusals)
	b.must(parse("put a 1").request())
	before, view, auth := b.content(), b.machine.Members(), b.machine.Auth().Revision()
	entry := b.encode(calls("sys txn then(put k 1; del a; put poison 2)\nsys put poison 3\nsys user-add poison x\nsys put revoked/1/poison x space=ca")...)
	out := b.apply(entry)
	for i, r := range out.Batches[0].Results {
		if !errors.Is(r.Err, ErrPoison) {
			t.Errorf("request %d: %+v", i, r)
		}
	}
	if !reflect.DeepEqual(b.content(), before) || !reflect.DeepEqual(b.machine.Members(), view) || b.machine.Auth().Revision() != auth ||
		b.machine.revoked || len(out.Events) != 0 || out.Effects.AuthRevision != 0 {
		t.Errorf("it has left a trace: %+v", out)
	}
	if got := b.machine.Refusals(); got.Count != 4 || got.Newest != entry.ID() || len(out.Effects.Refused) != 4 {
		t.Errorf("refusals %+v, effects %+v", got, out.Effects.Refused)
	}
	why := out.Effects.Refused[0]
	if !strings.Contains(why.Panic, "index out of range") || !strings.HasPrefix(why.Stack[0], "state.poisoned:") || why.Skipped {
		t.Errorf("%+v does not say where it was", why)
	}

	out = b.apply(b.encode(calls("sys put a 2\nsys put poison 3\nsys txn if(val a = 2) then(put b 4)")...))
	results := out.Batches[0].Results
	if results[0].Err != nil || !errors.Is(results[1].Err, ErrPoison) || results[2].Err != nil || !results[2].Value.(*TxnResult).Succeeded {
		t.Errorf("neighbours: %+v", results)
	}
	b.reopen()
	if got := b.machine.Refusals(); got.Count != 5 {
		t.Errorf("after a restart: %+v", got)
	}
}

// TestPoisonConf: a change of the membership that panics is refused too; raft applies an empty change.
func TestPoisonConf(t *testing.T) {
	b := poisonBench(t, levelRefusals)
	members := b.machine.Members()
	change := func(id uint64, name string) AppliedConf {
		b.seq++
		b.index++
		data, err := EncodeConf(ConfCommand{Proposal: Proposal{1, 9, b.seq}, Who: principal("admin"), Change: ConfChange{Op: ConfAdd, Member: Member{ID: id, Name: name, PeerURLs: []string{"http://" + name}}}})
		if err != nil {
			t.Fatal(err)
		}
		return b.apply(Entry{Index: b.index, Term: 2, Conf: data}).Confs[0]
	}
	if c := change(7, "poison"); !errors.Is(c.Err, ErrPoison) || !reflect.DeepEqual(c.Members, members) || !reflect.DeepEqual(b.machine.Members(), members) {
		t.Errorf("%+v", c)
	}
	if c := change(7, "good"); c.Err != nil || len(c.Members) != len(members)+1 {
		t.Errorf("the next one: %+v", c)
	}
}

// TestPoisonGrouping: the refusals do not depend on how entries are grouped, and the rest of the state is as if the poisonous requests
// had never been sent.
func TestPoisonGrouping(t *testing.T) {
	refused := 0
	rapid.Check(t, func(rt *rapid.T) {
		one, many, without := poisonBench(t, levelRefusals), poisonBench(t, levelRefusals), poisonBench(t, levelRefusals)
		bad := drawKey(rt)
		defect := func(name []byte) {
			if bytes.Equal(name, bad) {
				panic("a defect")
			}
		}
		one.machine.testHook, many.machine.testHook, without.machine.testHook = defect, defect, nil
		var pending []Entry
		var want, got []Result
		for range rapid.IntRange(1, 12).Draw(rt, "entries") {
			var list []Call
			for range rapid.IntRange(1, 4).Draw(rt, "requests") {
				r := drawRequest(rt, one.machine.Space(mvcc.SpaceEtcd).Revision())
				list = append(list, Call{policy.NewSystem("test"), r})
			}
			entry := one.encode(list...)
			results := one.apply(entry).Batches[0].Results
			want, pending = append(want, results...), append(pending, entry)
			var good []Call
			for i := range list {
				if errors.Is(results[i].Err, ErrPoison) {
					refused++
				} else {
					good = append(good, list[i])
				}
			}
			without.apply(without.encode(good...))
			if rapid.IntRange(0, 3).Draw(rt, "then") == 0 {
				one.reopen()
				one.machine.testHook, one.machine.unseal = defect, unsealTest
			}
		}
		for _, b := range many.apply(pending...).Batches {
			got = append(got, b.Results...)
		}
		compareResults(rt, "grouped", got, want)
		if one.hash() != many.hash() {
			rt.Fatal("the members differ")
		}
		if !reflect.DeepEqual(one.content(), without.content()) {
			rt.Fatal("a refused request has left a trace")
		}
		for _, b := range []*bench{one, many, without} {
			b.close()
		}
	})
	if refused == 0 {
		t.Error("nothing was refused: the test has lost its teeth")
	}
}

// TestPanicsThatAreNotRefused: only panics that depend on nothing but state and command are refused.
func TestPanicsThatAreNotRefused(t *testing.T) {
	t.Run("disk", func(t *testing.T) {
		b := poisonBench(t, levelRefusals)
		b.machine.testHook = func([]byte) { new(storage.Engine).NewSnapshot() }
		defer func() {
			if recover() == nil {
				t.Error("a panic of the storage was survived")
			}
			b.machine.spaces[mvcc.SpaceEtcd].NewWriter(b.engine, b.machine.batch) // gives back what the panic has left open
		}()
		out, err := b.machine.Apply([]Entry{b.encode(calls("sys put a 1")...)})
		t.Errorf("%+v, %v", out, err)
	})
	t.Run("once", func(t *testing.T) {
		b := poisonBench(t, levelRefusals)
		panics := 1
		b.machine.testHook = func([]byte) {
			if panics--; panics >= 0 {
				panic("a moment's weakness")
			}
		}
		b.must(parse("put a 1").request())
	})
	t.Run("together", func(t *testing.T) { // where the changes of all commands are put together
		b := poisonBench(t, levelRefusals)
		b.machine.unseal = func(string, string, []byte) ([]byte, error) { panic("a defect") }
		entry := b.encode(Call{policy.NewSystem("x"), &Txn{Space: mvcc.SpaceCA, Success: []Op{
			{Put: &Put{Space: mvcc.SpaceCA, Key: EncryptionKey(1), Value: []byte("x")}}, {Put: &Put{Space: mvcc.SpaceCA, Key: EncryptionPrefixKey(), Value: []byte("/registry/")}},
		}}})
		unappliable(t, b, entry)
	})
	for function, want := range map[string]bool{
		functionName((*storage.Engine).Apply): true,
		functionName((*seal.FS).Open):         true,
		functionName(storage.Span.Contains):   false,
		functionName(storage.KeySpan):         false,
		functionName((*mvcc.Writer).Put):      false,

		"github.com/cockroachdb/pebble/v2/sstable.(*Reader).Get": true,
		"github.com/cockroachdb/pebble/v2.(*Batch).grow":         false,
	} {
		if isStorageFunc(function) != want {
			t.Errorf("%s: on disk %v", function, !want)
		}
	}
}

// functionName returns the name that f has in a stack trace. Unlike a string literal, the name
// follows a package that moves.
func functionName(f any) string { return runtime.FuncForPC(reflect.ValueOf(f).Pointer()).Name() }

// unappliable applies an entry that stops the member, and returns the entry's id from the error message.
func unappliable(t *testing.T, b *bench, entries ...Entry) EntryID {
	t.Helper()
	out, err := b.machine.Apply(entries)
	var told *UnappliableError
	if !errors.As(err, &told) {
		t.Fatalf("%+v, %v", out, err)
	}
	if f := fault.From(err); !strings.Contains(f.Hint, "--skip-entry "+told.Entry.String()) {
		t.Errorf("it does not say what to do: %q, %q", f, f.Hint)
	}
	if _, err := b.machine.Apply(entries); !errors.Is(err, ErrBroken) {
		t.Errorf("a machine that has ended: %v", err)
	}
	id, err := ParseEntryID(told.Entry.String())
	if err != nil || id != told.Entry {
		t.Errorf("%v is read as %v: %v", told.Entry, id, err)
	}
	return id
}

// TestSkip: below levelRefusals a poisonous command stops the member, at each start, until the entry is skipped.
func TestSkip(t *testing.T) {
	b := poisonBench(t, EncryptionLevel)
	again := func() {
		b.reopen()
		b.machine.testHook, b.machine.unseal = poisoned, unsealTest
	}
	other := b.copy()
	entries := []Entry{b.encode(calls("sys put a 1")...), b.encode(calls("sys put b 1\nsys put poison 1")...), b.encode(calls("sys put c 1")...)}
	id := unappliable(t, b, entries...)
	if id != entries[1].ID() {
		t.Fatalf("%v, but it was %v", id, entries[1].ID())
	}
	again()
	unappliable(t, b, entries...)

	again()
	wrong := EntryID{id.Index, id.Hash + 1}
	if _, err := b.machine.Skip(wrong); err != nil {
		t.Fatal(err)
	}
	if _, err := b.machine.Apply(entries); !errors.Is(err, errSkipMismatch) {
		t.Errorf("another hash: %v", err)
	}

	again()
	if _, err := b.machine.Skip(id); err != nil {
		t.Fatal(err)
	}
	out := b.apply(entries...)
	if len(out.Batches) != 1 || len(out.Effects.Refused) != 1 || !out.Effects.Refused[0].Skipped { // the first was applied when the second ended the member
		t.Errorf("%+v", out)
	}
	live, err := b.machine.Space(mvcc.SpaceEtcd).Read(b.engine, mvcc.Query{Span: storage.Span{Start: []byte{0}}, KeysOnly: true})
	if err != nil || !slices.EqualFunc(live.KVs, []string{"a", "c"}, func(kv mvcc.KV, key string) bool { return string(kv.Key) == key }) {
		t.Errorf("there is %+v, %v", live.KVs, err)
	}

	b.close() // a crash: the skip is durable all the same
	b.engine = openEngine(t, b.fs)
	b.open()
	if b.machine.Applied() < id.Index {
		t.Errorf("the member would meet the entry again: it is at %d", b.machine.Applied())
	}
	if already, err := b.machine.Skip(id); !already || err != nil {
		t.Errorf("the option was left in place: %v, %v", already, err)
	}
	for _, late := range []EntryID{wrong, {id.Index - 1, 7}} {
		if _, err := b.machine.Skip(late); !errors.Is(err, errSkipApplied) {
			t.Errorf("%v: %v", late, err)
		}
	}

	other.machine.testHook = nil // a member that has applied it has another hash
	other.apply(entries[0])
	other.apply(Entry{Index: id.Index, Term: 2, Data: nil})
	other.apply(entries[2])
	if other.hash() == b.hash() {
		t.Error("nobody sees that one member has skipped an entry and the other has not")
	}
}

// TestSkipConf: raft is told of every change, also of one that was skipped.
func TestSkipConf(t *testing.T) {
	b := poisonBench(t, EncryptionLevel)
	c := sampleConf()
	c.Who, c.Change.Member.PeerURLs = principal("admin"), []string{"http://poison"}
	data, err := EncodeConf(c)
	if err != nil {
		t.Fatal(err)
	}
	b.index++
	entry := Entry{Index: b.index, Term: 2, Conf: data}
	id := unappliable(t, b, entry)
	b.reopen()
	if _, err := b.machine.Skip(id); err != nil {
		t.Fatal(err)
	}
	if conf := b.apply(entry).Confs[0]; !errors.Is(conf.Err, errSkipped) || len(conf.Members) != 3 {
		t.Errorf("%+v", conf)
	}
}

// TestFixedPanic: a build that has fixed a panic refuses the command like members of the earlier build, until the feature level rules
// them out.
func TestFixedPanic(t *testing.T) {
	old, mended := poisonBench(t, levelRefusals), poisonBench(t, levelRefusals)
	mended.machine.testHook = nil
	mended.machine.fixedPanics = []fixedPanic{{level: levelRefusals + 1, panics: func(_ *application, r Request) bool {
		p, ok := r.(*Put)
		return ok && bytes.Contains(p.Key, []byte("poison"))
	}}}
	entry := old.encode(calls("sys put a 1\nsys put poison 1\nopen put poison 1\nsys put b 1")...)
	a, b := old.apply(entry), mended.apply(entry)
	if fmt.Sprint(a.Batches[0].Results[1].Err) != ErrPoison.Error() {
		t.Fatalf("%+v", a.Batches[0].Results)
	}
	for i := range a.Batches[0].Results {
		if err := same(b.Batches[0].Results[i], a.Batches[0].Results[i]); err != nil {
			t.Errorf("request %d: %v", i, err)
		}
	}
	if old.hash() != mended.hash() {
		t.Error("the members differ")
	}
	mended.machine.fixedPanics[0].level = levelRefusals // as after the next level
	mended.index, mended.seq = old.index, old.seq
	if r := mended.do(policy.NewSystem("x"), parse("put poison 1").request()); r.Err != nil {
		t.Errorf("the right answer at the next level: %v", r.Err)
	}
	for _, m := range fixedPanics() {
		if m.level <= levelRefusals || m.level > MaxLevel+1 {
			t.Errorf("a fixed panic from level %d on: members of the earlier build know that level, or nobody will ever", m.level)
		}
	}
}

func FuzzParseEntryID(f *testing.F) {
	f.Add("812:00000000000003f9")
	f.Fuzz(func(t *testing.T, text string) {
		fuzztest.Limit(t, len(text))
		id, err := ParseEntryID(text)
		if err != nil {
			return
		}
		if again, err := ParseEntryID(id.String()); err != nil || again != id {
			t.Errorf("%q is %v, and that is %v: %v", text, id, again, err)
		}
	})
}
