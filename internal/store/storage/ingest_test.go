package storage_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"holdfast.dev/holdfast/internal/store/storage"
)

// addRun adds the sorted rows from through to-1 to b. Every third row is a deletion.
func addRun(b *storage.Batch, from, to int, value []byte) {
	b.AddSorted(func(yield func(storage.Row) bool) {
		for i := from; i < to && yield(storage.Row{Key: rowKey(i), Value: value, Delete: i%3 == 0}); i++ {
		}
	})
}

func applyBatch(e *storage.Engine, fill func(b *storage.Batch)) error {
	b := e.NewBatch()
	fill(b)
	return errors.Join(e.Apply(b), b.Close())
}

func allRows(t *testing.T, r storage.Reader) (rows []string) {
	t.Helper()
	it, err := r.NewIter(storage.Span{})
	check(t, err)
	for ok := it.First(); ok; ok = it.Next() {
		rows = append(rows, fmt.Sprintf("%s=%s", it.Key(), it.Value()))
	}
	check(t, it.Close())
	return rows
}

func wantNoStagedTables(t *testing.T, fs vfs.FS) {
	t.Helper()
	names, err := fs.List("engine")
	check(t, err)
	if slices.ContainsFunc(names, func(name string) bool { return strings.HasSuffix(name, ".dbtmp") }) {
		t.Errorf("the directory contains %q, want no temporary file", names)
	}
}

func TestSortedRowsEqualSingleChanges(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name                 string
		rows                 int
		deleteRange, durable bool
	}{
		{name: "few rows", rows: 100},
		{name: "more rows than a memtable holds", rows: 5000, durable: true},
		{name: "beside a range deletion", rows: 5000, deleteRange: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			fs := vfs.NewMem()
			sorted, single := open(t, fs, nil), open(t, vfs.NewMem(), nil)
			others := func(b *storage.Batch) {
				b.Set([]byte("z"), []byte("first"))
				b.Set([]byte("z"), []byte("last"))
				b.Set([]byte("a"), []byte("deleted"))
				b.Delete([]byte("a"))
				b.Set(append(rowKey(7), 'x'), []byte("within a run"))
				if c.deleteRange {
					b.DeleteRange(storage.Span{Start: rowKey(c.rows), End: []byte("s")})
				}
			}
			for _, e := range []*storage.Engine{sorted, single} {
				defer func() { check(t, e.Close()) }()
				check(t, writeRows(e, c.rows+10, 2, 8))
			}
			before, snapshot := allRows(t, sorted), sorted.NewSnapshot()
			defer func() { check(t, snapshot.Close()) }()
			check(t, applyBatch(sorted, func(b *storage.Batch) {
				addRun(b, c.rows/2, c.rows, []byte("new"))
				others(b)
				addRun(b, 0, c.rows/2, []byte("new"))
			}))
			check(t, applyBatch(single, func(b *storage.Batch) {
				others(b)
				for i := range c.rows {
					if b.Set(rowKey(i), []byte("new")); i%3 == 0 {
						b.Delete(rowKey(i))
					}
				}
			}))
			if got, want := allRows(t, sorted), allRows(t, single); !slices.Equal(got, want) {
				t.Errorf("got %d rows, which differ from the %d rows that single changes leave", len(got), len(want))
			}
			if !slices.Equal(allRows(t, snapshot), before) {
				t.Error("an earlier snapshot has changed")
			}
			if _, ok, err := sorted.Durable([]byte("z")); err != nil || c.durable && !ok {
				t.Errorf("the batch is not durable (%v), want it written directly to tables", err)
			}
			wantNoStagedTables(t, fs)
		})
	}
}

// TestCrashDuringIngestion takes a crash image before every write to the file system.
func TestCrashDuringIngestion(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	var images []vfs.FS
	var recording atomic.Bool
	disk, r := vfs.NewCrashableMem(), rand.New(rand.NewPCG(1, 2))
	takeImage := func() {
		mu.Lock()
		defer mu.Unlock()
		images = append(images, disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50 * r.IntN(3), RNG: r}))
	}
	e := open(t, errorfs.Wrap(disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if recording.Load() && op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
			takeImage()
		}
		return nil
	})), nil)
	states := [][]string{nil}
	check(t, applyBatch(e, func(b *storage.Batch) { b.Set([]byte("earlier"), nil) })) // outside the range of the next batch
	states = append(states, allRows(t, e))
	recording.Store(true)
	check(t, applyBatch(e, func(b *storage.Batch) {
		addRun(b, 0, 4000, []byte("value"))
		b.Set([]byte("z"), nil)
	}))
	recording.Store(false)
	takeImage()
	states = append(states, allRows(t, e))
	check(t, e.Close())
	state := -1
	for i, image := range images {
		e := open(t, image, nil)
		rows := allRows(t, e)
		check(t, e.Close())
		if state = slices.IndexFunc(states, func(s []string) bool { return slices.Equal(s, rows) }); state < 0 {
			t.Errorf("image %d has %d rows, want the state after one of the batches", i, len(rows))
		}
		wantNoStagedTables(t, image)
	}
	if state != 2 {
		t.Errorf("the last image has the state after %d batches, want 2", state)
	}
}

func TestSortedRowsNeedNoFreeSpace(t *testing.T) {
	t.Parallel()
	e, v := openSmall(t)
	v.leave(0)
	check(t, applyBatch(e, func(b *storage.Batch) { addRun(b, 0, 300, make([]byte, storage.DefaultMemTableBytes/256)) }))
	if _, ok, err := e.Get(rowKey(299), nil); !ok || err != nil {
		t.Errorf("the last row is missing: %v", err)
	}
	wantNoStagedTables(t, v)
	v.leave(1 << 30)
}

// An encrypted table cannot be linked, so Pebble copies it. Another program can take the space then.
func TestFailedCopyOfStagedTableLeavesNoFile(t *testing.T) {
	t.Parallel()
	var copied atomic.Pointer[string]
	fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		switch {
		case op.Kind == errorfs.OpLink:
			return errors.ErrUnsupported
		case op.Kind == errorfs.OpFileWrite && strings.HasSuffix(op.Path, ".sst") && copied.CompareAndSwap(nil, &op.Path):
			return syscall.ENOSPC
		}
		return nil
	}))
	e := open(t, fs, nil)
	defer func() { check(t, e.Close()) }()
	check(t, applyBatch(e, func(b *storage.Batch) { addRun(b, 0, 4000, []byte("value")) }))
	if _, ok, err := e.Get(rowKey(3998), nil); !ok || err != nil {
		t.Errorf("the last row is missing: %v", err)
	}
	if path := copied.Load(); path == nil {
		t.Error("no table was copied")
	} else if _, err := fs.Stat(*path); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("%s: got %v, want the incomplete copy to be removed", *path, err)
	}
}

func TestFailedSyncOfStagedTableAppliesNothing(t *testing.T) {
	t.Parallel()
	injected := errors.New("injected")
	fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if (op.Kind == errorfs.OpFileSync || op.Kind == errorfs.OpFileSyncData) && strings.HasSuffix(op.Path, "temporary.0.dbtmp") {
			return injected
		}
		return nil
	}))
	e := open(t, fs, nil)
	defer func() { check(t, e.Close()) }()
	if err := applyBatch(e, func(b *storage.Batch) { addRun(b, 0, 4000, []byte("value")) }); !errors.Is(err, injected) {
		t.Errorf("got %v, want the error of the sync", err)
	}
	if rows := allRows(t, e); len(rows) > 0 {
		t.Errorf("got %d rows, want none", len(rows))
	}
	wantNoStagedTables(t, fs)
}
