package catalog

import (
	"bytes"
	"math/rand/v2"
	"testing"

	"holdfast.dev/holdfast/internal/base/ascii"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// copied returns everything that is in the bench, without indexes, and with one spelling of the names of nodes: a node may have got another
// one since something was registered on it.
func (b *bench) copied() (ops []Op) {
	b.t.Helper()
	err := Copy(b.e, b.kv, b.cat, func(op *Op) error {
		switch {
		case op.Pair != nil:
			op.Pair.CreateIndex, op.Pair.ModifyIndex = 0, 0
			op.Pair.Value = bytes.Clone(op.Pair.Value)
		case op.Node != nil:
			op.Node.CreateIndex, op.Node.ModifyIndex = 0, 0
		case op.Service != nil:
			op.Service.CreateIndex, op.Service.ModifyIndex, op.Service.Node = 0, 0, ascii.Lower(op.Service.Node)
		case op.Check != nil:
			op.Check.CreateIndex, op.Check.ModifyIndex, op.Check.Node = 0, 0, ascii.Lower(op.Check.Node)
		case op.Session != nil:
			op.Session.CreateIndex, op.Session.ModifyIndex, op.Session.Node = 0, 0, ascii.Lower(op.Session.Node)
		}
		ops = append(ops, *op)
		return nil
	})
	if err != nil {
		b.t.Fatal(err)
	}
	return ops
}

func (b *bench) replace(ops []Op) (out Outcome) {
	b.t.Helper()
	b.write(func(kv, cat *mvcc.Writer) (err error) {
		out, err = Replace(kv, cat, Batch{Ops: ops, Time: b.time, Level: b.level})
		return err
	})
	return out
}

// fill applies random batches.
func (b *bench) fill(seed uint64) {
	m := newModel()
	m.level = b.level
	d := drawing{Rand: rand.New(rand.NewPCG(seed, 11)), m: m}
	for range 200 {
		b.time += int64(d.IntN(3))
		ops := []Op{d.op()}
		b.apply(true, ops)
		d.m, _ = d.m.apply(ops, b.time, true)
	}
}

// TestReplace: whatever was there before, afterwards there is exactly what was copied elsewhere, and whoever waits for an answer that has
// changed is woken.
func TestReplace(t *testing.T) {
	for seed := range uint64(10) {
		from, to := newBench(t), newBench(t)
		from.fill(seed)
		to.fill(seed + 100)
		want := from.copied()
		before, indexes := map[Query]string{}, map[Query]uint64{}
		look := func(q Query) (string, uint64) {
			a, err := Read(to.e, to.kv, to.cat, q)
			if err != nil {
				t.Fatal(err)
			}
			index := a.Index
			a.Index = 0
			return printAnswer(a), index
		}
		for _, q := range questions() {
			before[q], indexes[q] = look(q)
		}
		to.time = 1 << 40
		out := to.replace(want)
		if len(out.Failures) > 0 {
			t.Fatalf("seed %d: %s: %+v", seed, describe(want[out.Failures[0].Op:out.Failures[0].Op+1]), out.Failures)
		}
		if got := to.copied(); describe(got) != describe(want) {
			t.Errorf("seed %d: there is\n%swant\n%s", seed, describe(got), describe(want))
		}
		to.checkRows()
		for _, q := range questions() {
			if now, index := look(q); now != before[q] && (!to.woken(q) || index <= indexes[q]) {
				t.Errorf("seed %d: %+v changed: woken %v, index %d after %d", seed, q, to.woken(q), index, indexes[q])
			}
		}
		if out := to.replace(nil); len(out.Failures) > 0 || len(to.copied()) > 0 {
			t.Errorf("seed %d: nothing leaves %d entries: %+v", seed, len(to.copied()), out.Failures)
		}
		to.checkRows()
	}
}

// TestReplaceLocks: a lock stays with its session, and how often it was acquired too. A session that is not there holds nothing.
func TestReplaceLocks(t *testing.T) {
	b := newBench(t)
	b.must(set("same", "v"))
	kept := b.look(QueryPair, "same").Pairs[0].ModifyIndex
	b.must(set("gone", "v"))
	b.replace([]Op{
		node("n"), session("s", "n"),
		{Verb: KVSet, Pair: &Pair{Key: "lock", Session: "s", LockIndex: 7}}, {Verb: KVSet, Pair: &Pair{Key: "free", Session: "former", LockIndex: 3}}, set("same", "v"),
	})
	if p := b.look(QueryPair, "lock").Pairs[0]; p.Session != "s" || p.LockIndex != 7 {
		t.Errorf("the lock is %+v", p)
	}
	if p := b.look(QueryPair, "free").Pairs[0]; p.Session != "" || p.LockIndex != 3 {
		t.Errorf("the lock of a session that ended is %+v", p)
	}
	if p := b.look(QueryPair, "same").Pairs[0]; p.ModifyIndex != kept {
		t.Errorf("a pair that is the same has the index %d, had %d", p.ModifyIndex, kept)
	}
	b.must(destroy("s"))
	if p := b.look(QueryPair, "lock").Pairs[0]; p.Session != "" {
		t.Errorf("the session has ended, the lock is %+v", p)
	}
	b.checkRows()
}

// TestReplaceFails: a batch that contradicts itself leaves no trace.
func TestReplaceFails(t *testing.T) {
	b := newBench(t)
	b.must(node("n"), set("a", "1"))
	before := b.dump()
	for what, ops := range map[string][]Op{
		"Missing node registration":                     {node("x"), check("other", "c", "", Passing)},
		"Missing check 'c' registration":                {node("x"), session("s", "x", "c")},
		"the entry is out of order or has an empty key": {node("x"), set("a", "2"), node("y")},
		"Check 'serfHealth' is in critical state":       {node("x"), check("x", "serfHealth", "", Critical), session("s", "x", "serfHealth")},
	} {
		out := b.replace(ops)
		if len(out.Failures) != 1 || out.Failures[0].What != what || out.Failures[0].Op != len(ops)-1 {
			t.Errorf("want %q: %+v", what, out.Failures)
		}
		if b.dump() != before {
			t.Fatalf("%s: it left a trace", what)
		}
	}
}
