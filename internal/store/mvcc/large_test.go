package mvcc

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"holdfast.dev/holdfast/internal/store/storage"
)

// TestLargeValuesAreReadOnlyWhenNeeded makes the blob files unreadable. Everything that does not
// return a value must still work, and everything that does must fail.
func TestLargeValuesAreReadOnlyWhenNeeded(t *testing.T) {
	t.Parallel()
	errBlob := errors.New("a blob file was read")
	var unreadable atomic.Bool
	fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if unreadable.Load() && strings.HasSuffix(op.Path, ".blob") && op.Kind == errorfs.OpFileReadAt {
			return errBlob
		}
		return nil
	}))
	e, err := storage.Open(storage.Options{FS: fs, Dir: "data", Split: Split, OnFatal: func(err error) { t.Error(err) }})
	if err != nil {
		t.Fatal(err)
	}
	defer e.Close()
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(nil, e.SeparateValues())
	value := bytes.Repeat([]byte("v"), 4<<10)
	write := func(f func(w *Writer)) *Space {
		s, err := OpenSpace(e, SpaceEtcd) // with an empty cache
		must(nil, err)
		b := e.NewBatch()
		defer b.Close()
		w := s.NewWriter(e, b)
		w.UseLargeRows()
		w.Begin()
		f(w)
		w.End()
		must(w.Finish())
		must(nil, e.Apply(b))
		s.Publish(w)
		must(nil, e.Flush())
		return s
	}
	write(func(w *Writer) {
		for i := range 10 {
			must(w.Put(fmt.Append(nil, "k", i), value, PutOptions{}))
		}
	})
	unreadable.Store(true)
	s := write(func(w *Writer) {
		must(w.Put([]byte("k0"), value, PutOptions{}))
		_, _, err := w.DeleteSpan(storage.Span{Start: []byte("k8")}, false)
		must(nil, err)
	})
	for _, q := range []Query{
		{KeysOnly: true},
		{KeysOnly: true, Target: SortByMod, Order: SortDescend},
		{KeysOnly: true, Span: storage.KeySpan([]byte("k1"))},
		{CountOnly: true, Revision: 2},
		{MinModRevision: 100},
	} {
		if page, err := s.Read(e, q); err != nil || page.Count == 0 {
			t.Errorf("%+v: %d keys, %v", q, page.Count, err)
		}
	}
	must(s.LastModified(e, storage.Span{}))
	for _, q := range []Query{{}, {Span: storage.KeySpan([]byte("k1"))}, {KeysOnly: true, Target: SortByValue}} {
		if _, err := s.Read(e, q); !errors.Is(err, errBlob) {
			t.Errorf("%+v: got %v, want the error of the disk", q, err)
		}
	}
}
