package mvcc

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/store/storage"
)

// TestAdvance: after an advance every key is as it was, the next write comes above it, and nobody is told of older events, whether
// or not what lies below has been swept.
func TestAdvance(t *testing.T) {
	t.Parallel()
	for _, sweep := range []bool{false, true} {
		x := openInstance(t, vfs.NewMem(), indexLimits{4, 4})
		run := func(lines string) {
			t.Helper()
			if _, err := x.transcribe(lines); err != nil {
				t.Fatal(err)
			}
		}
		run("put a 1")
		run("put a 2")
		run("put b 1")
		run("delete b c")
		run("put c 1")
		b := x.e.NewBatch()
		if err := Advance(x.e, b, SpaceEtcd, 4); err == nil {
			t.Error("it goes back")
		}
		if err := errors.Join(Advance(x.e, b, SpaceEtcd, 1000), x.e.Apply(b), b.Close()); err != nil {
			t.Fatal(err)
		}
		var err error
		if x.s, err = OpenSpace(x.e, SpaceEtcd); err != nil {
			t.Fatal(err)
		}
		if live := int64(2 * (2 + 1 + 64)); x.s.Bytes() != live || x.s.Keys() != 2 || x.s.Revision() != 1000 {
			t.Errorf("%d bytes, %d keys at %d; want %d bytes, 2 keys", x.s.Bytes(), x.s.Keys(), x.s.Revision(), live)
		}
		if sweep {
			if more, err := x.s.Sweep(x.e, 1000); more || err != nil {
				t.Fatal(more, err)
			}
		}
		if _, _, err := x.s.Events(x.e, storage.Span{}, 7, 1000, 0, 0); !errors.Is(err, ErrCompacted) {
			t.Errorf("events since a revision of before: %v", err)
		}
		page, err := x.s.Read(x.e, Query{Span: storage.Span{Start: []byte{0}}, Revision: 1000})
		if err != nil || len(page.KVs) != 2 || string(page.KVs[0].Value) != "2" || page.KVs[0].ModRevision != 3 {
			t.Errorf("%+v, %v", page, err)
		}
		run("put a 3")
		events, _, err := x.s.Events(x.e, storage.Span{}, 1000, 1001, 0, 0)
		if err != nil || len(events) != 1 || events[0].Revision != 1001 {
			t.Errorf("%+v, %v", events, err)
		}
		run("compact 1001")
		if live := int64(2 * (2 + 1 + 64)); x.s.Bytes() != live {
			t.Errorf("%d bytes after a compaction, want %d", x.s.Bytes(), live)
		}
		x.close(t)
	}
}
