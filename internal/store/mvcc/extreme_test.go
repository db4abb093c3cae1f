package mvcc

import (
	"errors"
	"fmt"
	"math"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

// extremeSpace is a space whose leases have the lowest and highest ids, with keys a, b, c and d, compacted at revision 4.
func extremeSpace(t *testing.T) *instance {
	x := openInstance(t, vfs.NewMem(), indexLimits{maxLeaf, maxFanout})
	t.Cleanup(func() { x.close(t) })
	x.w = x.s.NewWriter(x.e, x.b)
	for _, id := range []int64{math.MinInt64, -1, 1, math.MaxInt64} {
		if err := x.w.GrantLease(id, 60); err != nil {
			t.Fatal(err)
		}
		x.put(t, id, "a", "b", "c", "d")
	}
	if err := x.w.Compact(4); err != nil {
		t.Fatal(err)
	}
	if _, err := x.w.Finish(); err != nil {
		t.Fatal(err)
	}
	if err := x.e.Apply(x.b); err != nil {
		t.Fatal(err)
	}
	x.s.Publish(x.w)
	x.b.Reset()
	return x
}

// put writes each key in a request of its own.
func (x *instance) put(t *testing.T, lease int64, keys ...string) {
	for _, key := range keys {
		x.w.Begin()
		if _, err := x.w.Put([]byte(key), []byte(key), PutOptions{Lease: lease}); err != nil {
			t.Fatal(err)
		}
		x.w.End()
	}
}

// extremes drives two fields at a time of what v points to. try returns what was no answer.
func extremes(t *testing.T, v any, try func() error) {
	what := ""
	defer func() {
		if r := recover(); r != nil {
			t.Fatalf("%s: panic: %v", what, r)
		}
	}()
	fuzztest.Extremes(v, func(first string) {
		fuzztest.Extremes(v, func(second string) {
			what = first + ", " + second
			if err := try(); err != nil && !errors.As(err, new(*fault.Error)) {
				t.Fatalf("%s: %v", what, err)
			}
		})
	})
}

// TestExtremeQueries: whatever number a client writes into a query, readers and requests of a batch answer or refuse it.
func TestExtremeQueries(t *testing.T) {
	x := extremeSpace(t)
	x.w = x.s.NewWriter(x.e, x.b)
	defer x.w.close()
	x.put(t, 0, "b", "bb")
	for _, q := range []Query{
		{Span: storage.Span{Start: []byte("a")}},
		{Span: storage.Span{Start: []byte("a"), End: []byte("d")}, Limit: 2, Order: SortDescend},
		{Span: storage.KeySpan([]byte("b")), Revision: 9},
	} {
		extremes(t, &q, func() error {
			for _, read := range []func(Query) (Page, error){x.w.Read, func(q Query) (Page, error) { return x.s.Read(x.e, q) }} {
				page, err := read(q)
				if err != nil {
					return err
				}
				if q.Limit > 0 && int64(len(page.KVs)) > q.Limit {
					return fmt.Errorf("%d keys", len(page.KVs))
				}
				if q.Limit >= math.MaxInt64-1 {
					without := q
					without.Limit = 0
					if all, err := read(without); err != nil || len(all.KVs) != len(page.KVs) || all.More != page.More {
						return fmt.Errorf("%d keys, more %v; %d without a limit, more %v (%w)", len(page.KVs), page.More, len(all.KVs), all.More, err)
					}
				}
			}
			return nil
		})
	}
}

// TestExtremeReads does the same for all else that a space is asked for.
func TestExtremeReads(t *testing.T) {
	x := extremeSpace(t)
	asked := struct {
		Span          storage.Span
		From, To      int64
		Revs, Bytes   int
		ID            int64
		Limit, Budget int
	}{Span: storage.Span{Start: []byte("a")}, From: 5, To: 9, Revs: 2, Bytes: 9, ID: 1, Limit: 1, Budget: 1}
	q := &asked
	extremes(t, q, func() error {
		_, next, err := x.s.Events(x.e, q.Span, q.From, q.To, q.Revs, q.Bytes)
		if err == nil && next < q.From {
			return fmt.Errorf("events go on at %d", next)
		}
		errs := []error{err}
		note := func(err error) { errs = append(errs, err) }
		_, _, err = x.keyAt([]byte("a"), q.From)
		note(err)
		_, _, _, err = x.s.Hash(x.e, q.From)
		note(err)
		_, err = x.s.Leases(x.e, q.ID, q.Limit)
		note(err)
		_, _, err = x.s.LeaseInfo(x.e, q.ID)
		note(err)
		_, err = x.s.LeaseKeys(x.e, q.ID)
		note(err)
		_, err = x.s.LastModified(x.e, q.Span)
		note(err)
		_, err = x.s.Sweep(x.e, q.Budget)
		note(err)
		for _, err := range errs {
			if err != nil && !errors.As(err, new(*fault.Error)) {
				return err
			}
		}
		return nil
	})
}
