package mvcc

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/store/storage"
)

func TestLimitedRangeReadsOnlyTheValuesThatItReturns(t *testing.T) {
	t.Parallel()
	const keys, valueBytes = 600, 4 << 10
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	e, err := storage.Open(storage.Options{FS: vfs.NewMem(), Dir: "data", Split: Split, OnFatal: func(err error) { t.Error(err) }})
	must(nil, err)
	defer e.Close()
	s, err := OpenSpace(e, SpaceEtcd)
	must(nil, err)

	// Each value repeats its key. The last key is still in the batch when the writer reads it.
	write := func(from, to int, beforeCommit func(*Writer)) {
		b := e.NewBatch()
		defer b.Close()
		w := s.NewWriter(e, b)
		w.UseLargeRows()
		for i := from; i < to; i++ {
			key := fmt.Appendf(nil, "k%03d", i)
			w.Begin()
			must(w.Put(key, bytes.Repeat(key, valueBytes/len(key)), PutOptions{}))
			w.End()
		}
		beforeCommit(w)
		must(w.Finish())
		must(nil, e.Apply(b))
		s.Publish(w)
	}
	cases := []struct {
		query Query
		first string
		rows  int
	}{
		{Query{Limit: 3, Order: SortDescend}, "k599", keys},
		{Query{Limit: 3, Target: SortByCreate, Order: SortAscend}, "k000", keys},
		{Query{Limit: 3, Target: SortByMod, Order: SortDescend, MaxCreateRevision: 101}, "k099", keys},
		{Query{Limit: 3, MinModRevision: 12}, "k010", 14},
	}
	check := func(page Page, first string) {
		t.Helper()
		if len(page.KVs) != 3 || string(page.KVs[0].Key) != first || !page.More || page.Count != keys {
			t.Fatalf("got %d of %d keys, want 3 of %d from %s", len(page.KVs), page.Count, keys, first)
		}
		for _, kv := range page.KVs {
			if len(kv.Value) != valueBytes || !bytes.HasPrefix(kv.Value, kv.Key) {
				t.Errorf("%s has the wrong value", kv.Key)
			}
		}
	}
	write(0, keys-1, func(*Writer) {})
	write(keys-1, keys, func(w *Writer) {
		for _, c := range cases {
			page, err := w.Read(c.query)
			must(nil, err)
			check(page, c.first)
		}
	})

	for _, c := range cases {
		read := func(q Query) (page Page, cost int) {
			work := turns.Begin(turns.Caller{})
			defer work.End()
			must(nil, work.Do(t.Context(), func() (err error) {
				page, err = s.Read(storage.Metered(e, work), q)
				return err
			}))
			return page, work.Spent()
		}

		page, cost := read(c.query)
		check(page, c.first)
		if most := c.rows*turns.Row + turns.Small; cost > most {
			t.Errorf("%+v costs %d, want at most %d", c.query, cost, most)
		}

		c.query.Measure = true
		page, cost = read(c.query)
		if page.Size.Bytes != 3*(4+valueBytes) || cost > c.rows*turns.Row {
			t.Errorf("%+v measures %+v at a cost of %d, want 3 versions and no value read", c.query, page.Size, cost)
		}
	}
}
