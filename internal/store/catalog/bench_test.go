package catalog

import (
	"crypto/sha256"
	"fmt"
	"io"
	"log/slog"
	"reflect"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// bench is two spaces on an engine, driven as state drives them.
type bench struct {
	t       testing.TB
	e       *storage.Engine
	kv, cat *mvcc.Space
	views   [2]map[Query]View
	time    int64
	level   uint32                                 // the feature level
	events  map[mvcc.SpaceID][]mvcc.RevisionEvents // of the last batch
}

func newBench(t testing.TB) *bench {
	t.Helper()
	e, err := storage.Open(storage.Options{
		FS: vfs.NewMem(), Dir: "state", Split: mvcc.Split, CacheBytes: 64 << 20, MemTableBytes: 1 << 20,
		Logger: slog.New(slog.NewTextHandler(io.Discard, nil)),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := e.Close(); err != nil {
			t.Error(err)
		}
	})
	b := &bench{t: t, e: e, level: levelConsulRules}
	for id, s := range map[mvcc.SpaceID]**mvcc.Space{mvcc.SpaceConsulKV: &b.kv, mvcc.SpaceCatalog: &b.cat} {
		if *s, err = mvcc.OpenSpace(e, id); err != nil {
			t.Fatal(err)
		}
	}
	return b
}

// apply decides batches in one storage batch, as the requests of one entry are.
func (b *bench) apply(system bool, batches ...[]Op) []Outcome {
	b.t.Helper()
	outcomes := make([]Outcome, len(batches))
	b.write(func(kv, cat *mvcc.Writer) (err error) {
		for i, ops := range batches {
			if outcomes[i], err = Apply(kv, cat, Batch{Ops: ops, Time: b.time, Level: b.level}, system); err != nil {
				return err
			}
		}
		return nil
	})
	return outcomes
}

// write lets do write one storage batch.
func (b *bench) write(do func(kv, cat *mvcc.Writer) error) {
	b.t.Helper()
	batch := b.e.NewBatch()
	defer batch.Close()
	kv, cat := b.kv.NewWriter(b.e, batch), b.cat.NewWriter(b.e, batch)
	if err := do(kv, cat); err != nil {
		b.t.Fatal(err)
	}
	b.events = map[mvcc.SpaceID][]mvcc.RevisionEvents{}
	for id, w := range map[mvcc.SpaceID]*mvcc.Writer{mvcc.SpaceConsulKV: kv, mvcc.SpaceCatalog: cat} {
		events, err := w.Finish()
		if err != nil {
			b.t.Fatal(err)
		}
		b.events[id] = events
	}
	if err := b.e.Apply(batch); err != nil {
		b.t.Fatal(err)
	}
	b.kv.Publish(kv)
	b.cat.Publish(cat)
}

func (b *bench) do(ops ...Op) Outcome {
	b.t.Helper()
	return b.apply(false, ops)[0]
}

// must applies a batch that has to succeed.
func (b *bench) must(ops ...Op) Outcome {
	b.t.Helper()
	out := b.do(ops...)
	if len(out.Failures) > 0 {
		b.t.Fatalf("failures %+v", out.Failures)
	}
	return out
}

func (b *bench) look(kind Kind, name string) Answer {
	b.t.Helper()
	a, err := Read(b.e, b.kv, b.cat, Query{Kind: kind, Name: name})
	if err != nil {
		b.t.Fatal(err)
	}
	return a
}

// woken reports whether the last batch has an event that an answer to q rests on.
func (b *bench) woken(q Query) bool {
	id, spans := Watched(q)
	for _, r := range b.events[id] {
		for i := range r.Events {
			for _, s := range spans {
				if s.Contains(r.Events[i].KV.Key) {
					return true
				}
			}
		}
	}
	return false
}

// compact compacts both spaces to what they are and sweeps what that made unreachable.
func (b *bench) compact() {
	b.t.Helper()
	batch := b.e.NewBatch()
	defer batch.Close()
	for _, s := range []*mvcc.Space{b.kv, b.cat} {
		w := s.NewWriter(b.e, batch)
		if s.CompactRevision() < s.Revision() {
			if err := w.Compact(s.Revision()); err != nil {
				b.t.Fatal(err)
			}
		}
		if _, err := w.Finish(); err != nil {
			b.t.Fatal(err)
		}
		if err := b.e.Apply(batch); err != nil {
			b.t.Fatal(err)
		}
		s.Publish(w)
		batch.Reset()
	}
}

func set(key, value string) Op { return Op{Verb: KVSet, Pair: &Pair{Key: key, Value: []byte(value)}} }

func pairOp(verb Verb, key, value, session string) Op {
	return Op{Verb: verb, Pair: &Pair{Key: key, Value: []byte(value), Session: session}}
}

func node(name string) Op { return Op{Verb: NodeSet, Node: &Node{Name: name, Address: "10.0.0.1"}} }

func check(node, id, service, status string) Op {
	return Op{Verb: CheckSet, Check: &Check{Node: node, ID: id, Name: id, ServiceID: service, Status: status}}
}

func session(id, node string, checks ...string) Op {
	return Op{Verb: SessionCreate, Session: &Session{ID: id, Node: node, NodeChecks: checks}}
}

func destroy(id string) Op { return Op{Verb: SessionDestroy, Session: &Session{ID: id}} }

// fails checks that a batch fails with these texts, by the place of the operation, and leaves no trace.
func (b *bench) fails(want map[int]string, ops ...Op) {
	b.t.Helper()
	kv, cat, rows := b.kv.Revision(), b.cat.Revision(), b.dump()
	out := b.do(ops...)
	got := map[int]string{}
	for _, f := range out.Failures {
		got[f.Op] = f.What
	}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		b.t.Errorf("failures %v, want %v", got, want)
	}
	if out.Index != 0 || out.Results != nil || b.kv.Revision() != kv || b.cat.Revision() != cat || b.dump() != rows {
		b.t.Errorf("a failed batch left a trace: %+v", out)
	}
}

// dump returns every key of the engine with a digest of its value.
func (b *bench) dump() string {
	b.t.Helper()
	it, err := b.e.NewIter(storage.Span{})
	if err != nil {
		b.t.Fatal(err)
	}
	var out strings.Builder
	for ok := it.First(); ok; ok = it.Next() {
		fmt.Fprintf(&out, "%x=%x\n", it.Key(), sha256.Sum256(it.Value()))
	}
	if err := it.Close(); err != nil {
		b.t.Fatal(err)
	}
	return out.String()
}

// advance brings a view to the current revision.
func (b *bench) advance(v View, q Query) View {
	b.t.Helper()
	var changes []*Change
	_, watched := Watched(q)
	err := ReadChanges(b.e, b.cat, v.Revision, b.cat.Revision(), func(topic []byte, c *Change) {
		if string(topic) == string(watched[0].Start) {
			changes = append(changes, c)
		}
	})
	if err == nil {
		v, err = v.Advance(b.e, b.cat, q, b.cat.Revision(), changes)
	}
	if err != nil {
		b.t.Fatal(err)
	}
	return v
}

// compareViews checks a view that follows every step, and one that is asked only now and then.
func (b *bench) compareViews(q Query, want Answer, step int) {
	b.t.Helper()
	for i, every := range [...]int{1, 17} {
		if !q.Kind.SpansNodes() || step%every != 0 {
			continue
		}
		got := b.advance(b.views[i][q], q)
		if !reflect.DeepEqual(got.Answer, want) || got.Bytes != want.memory() {
			b.t.Fatalf("step %d, %+v: view %d is\n%+v, want %d bytes and\n%+v", step, q, i, got, want.memory(), want)
		}
		if _, watched := Watched(q); i == 0 && len(want.Instances) > 0 {
			all, err := InstanceViews(b.e, b.cat, got.Revision, 1<<30)
			if v := all[string(watched[0].Start)]; err != nil || !reflect.DeepEqual(v.Answer, want) || v.Bytes != got.Bytes {
				b.t.Fatalf("step %d, %+v: InstanceViews returns\n%+v (%v), want\n%+v", step, q, v, err, got)
			}
		}
		if b.views[i] == nil {
			b.views[i] = map[Query]View{}
		}
		b.views[i][q] = got
	}
}
