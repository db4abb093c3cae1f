package mvcc

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/store/storage"
)

// allRows returns the rows of an instance in order.
func allRows(t *testing.T, x *instance) (rows []copiedRow) {
	t.Helper()
	it, err := x.e.NewIter(storage.Span{})
	if err != nil {
		t.Fatal(err)
	}
	for ok := it.First(); ok; ok = it.Next() {
		rows = append(rows, copiedRow{bytes.Clone(it.Key()), bytes.Clone(it.Value())})
	}
	if err := it.Close(); err != nil {
		t.Fatal(err)
	}
	return rows
}

// receive returns a new instance that has received rows.
func receive(t *testing.T, rows []copiedRow, limits indexLimits) *instance {
	t.Helper()
	x := openInstance(t, vfs.NewMem(), limits)
	if err := x.e.SeparateValues(); err != nil {
		t.Fatal(err)
	}
	r := NewReceiver(x.e)
	r.limits = limits
	for _, row := range rows {
		if err := r.Add(row.key, row.value); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(r.Finish(), r.Close(), x.e.Flush()); err != nil {
		t.Fatal(err)
	}
	x.close(t)
	return openInstance(t, x.fs, limits)
}

func checkConsistency(rows []copiedRow) error {
	var c Consistency
	for _, row := range rows {
		if err := c.Add(row.key, row.value); err != nil {
			return err
		}
	}
	return c.Check()
}

// repair replaces instance i with rows that come from both instances in turn.
func (c *trial) repair(i int) {
	sources := [2][]copiedRow{allRows(c.t, c.x[0]), allRows(c.t, c.x[1])}
	mean := 1 << c.r.IntN(9) // rows between two changes of the source
	var rows []copiedRow
	for from := c.r.IntN(2); len(sources[from]) > 0; {
		row := sources[from][0]
		rows = append(rows, row)
		for k := range sources {
			for len(sources[k]) > 0 && bytes.Compare(sources[k][0].key, row.key) <= 0 {
				sources[k] = sources[k][1:]
			}
		}
		if c.r.IntN(mean) == 0 && !c.unrelated {
			from = 1 - from
		}
	}
	if err := checkConsistency(rows); err != nil {
		c.t.Errorf("the rows of two intact instances were refused: %v", err)
	}
	repaired := receive(c.t, rows, c.small)
	c.x[i].close(c.t)
	c.x[i] = repaired
	checkIndex(c.t, repaired)
}

// request applies one request to an instance.
func (x *instance) request(t *testing.T, f func(w *Writer) error) {
	t.Helper()
	x.b.Reset()
	w := x.s.NewWriter(x.e, x.b)
	w.Begin()
	err := f(w)
	w.End()
	_, finished := w.Finish()
	if err := errors.Join(err, finished, x.e.Apply(x.b)); err != nil {
		t.Fatal(err)
	}
	x.s.Publish(w)
}

func (x *instance) putKeys(t *testing.T, lease int64, keys ...string) {
	t.Helper()
	x.request(t, func(w *Writer) (err error) {
		for _, key := range keys {
			if _, err = w.Put([]byte(key), []byte("v"), PutOptions{Lease: lease}); err != nil {
				break
			}
		}
		return err
	})
}

func (x *instance) deleteKey(t *testing.T, key string) {
	t.Helper()
	x.request(t, func(w *Writer) error {
		_, _, err := w.DeleteSpan(storage.KeySpan([]byte(key)), false)
		return err
	})
}

// compactAndSweep writes the key z, and removes the history before that write.
func (x *instance) compactAndSweep(t *testing.T) {
	t.Helper()
	x.putKeys(t, 0, "z")
	x.request(t, func(w *Writer) error { return w.Compact(w.Revision()) })
	if more, err := x.s.Sweep(x.e, 1<<20); more || err != nil {
		t.Fatalf("Sweep = %v, %v, want it to finish", more, err)
	}
}

func TestReceiverBuildsAnIndexForEveryNumberOfKeys(t *testing.T) {
	t.Parallel()
	limits := indexLimits{4, 4}
	source := openInstance(t, vfs.NewMem(), limits)
	defer source.close(t)
	for n := range 36 { // five levels
		x := receive(t, allRows(t, source), limits)
		checkIndex(t, x)
		if got := x.s.Keys(); got != int64(n) {
			t.Errorf("the copy has %d keys, want %d", got, n)
		}
		x.close(t)
		source.putKeys(t, 0, fmt.Sprintf("k%02d", n))
	}
}

// An earlier release could assemble a state with versions that no sweep removes. A copy of such a
// state must not contain these versions, even if their key was deleted and created again.
func TestReceiverRemovesVersionsThatSweepHasMissed(t *testing.T) {
	t.Parallel()
	limits := indexLimits{maxLeaf, maxFanout}
	source := openInstance(t, vfs.NewMem(), limits)
	defer source.close(t)
	source.putKeys(t, 0, "overwritten", "recreated", "z") // z changes again at the compact revision
	missed := slices.DeleteFunc(allRows(t, source), func(r copiedRow) bool { return r.key[1] != tableVersions })
	source.putKeys(t, 0, "overwritten", "z")
	source.deleteKey(t, "recreated")
	source.compactAndSweep(t)
	source.putKeys(t, 0, "recreated")
	rows := append(allRows(t, source), missed...)
	slices.SortFunc(rows, func(a, b copiedRow) int { return bytes.Compare(a.key, b.key) })

	x := receive(t, rows, limits)
	defer x.close(t)
	x.deleteKey(t, "overwritten")
	x.deleteKey(t, "recreated")
	x.deleteKey(t, "z")
	x.request(t, func(w *Writer) error { return w.Compact(w.Revision()) })
	if more, err := x.s.Sweep(x.e, 1<<20); more || err != nil {
		t.Fatalf("Sweep = %v, %v, want it to finish", more, err)
	}
	page, err := x.s.Read(x.e, Query{})
	if err != nil || len(page.KVs) != 0 || page.Count != 0 {
		t.Errorf("the space contains\n%s\nwant no keys", showPage(page, err))
	}
}

func TestConsistencyRefusesRowsOfDivergedMembers(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name    string
		diverge func(x *instance)
		from    byte // first table that comes from the diverged member
		want    string
	}{
		{"another key", func(x *instance) { x.putKeys(t, 0, "c") }, tableLive, "the live keys"},
		{"another lease", func(x *instance) { x.putKeys(t, 7, "a") }, tableVersions, "the keys of the leases"},
		{"another count", func(x *instance) { x.deleteKey(t, "a") }, tableMeta, "the number of keys"},
		{"another revision", func(x *instance) { x.putKeys(t, 0, "a") }, tableMeta, "the revision"},
	} {
		var rows [2][]copiedRow
		for i := range rows {
			x := openInstance(t, vfs.NewMem(), indexLimits{maxLeaf, maxFanout})
			x.request(t, func(w *Writer) error { return w.GrantLease(7, 60) })
			x.putKeys(t, 0, "a", "b")
			if i == 1 {
				c.diverge(x)
			}
			rows[i] = slices.DeleteFunc(allRows(t, x), func(r copiedRow) bool { return r.key[1] >= c.from == (i == 0) })
			x.close(t)
		}
		if err := checkConsistency(append(rows[0], rows[1]...)); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want an error about %s", c.name, err, c.want)
		}
	}
}
