package mvcc

import (
	"fmt"
	"math"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/store/storage"
)

// commit applies one batch and returns its events.
func (x *instance) commit(t *testing.T, requests ...func(w *Writer) error) []RevisionEvents {
	t.Helper()
	x.b.Reset()
	w := x.s.NewWriter(x.e, x.b)
	w.UseLargeRows()
	for _, request := range requests {
		w.Begin()
		if err := request(w); err != nil {
			t.Fatal(err)
		}
		w.End()
	}
	events, err := w.Finish()
	if err == nil {
		err = x.e.Apply(x.b)
	}
	if err != nil {
		t.Fatal(err)
	}
	x.s.Publish(w)
	return events
}

// TestPackedDeletionsWriteTheSameRows deletes enough keys for the engine to write tables directly.
// Members of earlier releases pack nothing.
func TestPackedDeletionsWriteTheSameRows(t *testing.T) {
	t.Parallel()
	const keys = 3000
	key := func(i int) []byte { return fmt.Appendf(nil, "k\x00%05d", i) }
	put := func(i int, lease int64) func(*Writer) error {
		return func(w *Writer) error {
			value := key(i)
			if i%100 == 0 {
				value = make([]byte, maxSmallValue+1)
			}
			_, err := w.Put(key(i), value, PutOptions{Lease: lease})
			return err
		}
	}
	remove := func(from, to int) func(*Writer) error {
		return func(w *Writer) error {
			_, _, err := w.DeleteSpan(storage.Span{Start: key(from), End: key(to)}, false)
			return err
		}
	}
	revoke := func(w *Writer) error { _, err := w.RevokeLease(-1); return err }
	run := func(crowded int) (events, rows string) {
		x := openInstance(t, vfs.NewMem(), indexLimits{8, 4})
		defer x.close(t)
		x.s.crowdedEntries = crowded
		fill := []func(*Writer) error{
			func(w *Writer) error { return w.GrantLease(-1, 60) }, func(w *Writer) error { return w.GrantLease(1, 60) },
		}
		for i := range keys {
			fill = append(fill, put(i, int64(i%3-1)))
		}
		x.commit(t, fill...)
		events = showEvents(x.commit(t, put(2500, -1), remove(2000, 2900), put(2100, 1), revoke, remove(10, 2200), put(50, 0)))
		checkIndex(t, x)
		rows, err := x.rows()
		if err != nil {
			t.Fatal(err)
		}
		return events, rows
	}
	wantEvents, wantRows := run(math.MaxInt)
	for _, crowded := range []int{0, 100} {
		if events, rows := run(crowded); events != wantEvents || rows != wantRows {
			t.Errorf("packing after %d entries: equal events %t, equal rows %t, want both", crowded, events == wantEvents, rows == wantRows)
		}
	}
}
