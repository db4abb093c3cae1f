package storage_test

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"holdfast.dev/holdfast/internal/store/storage"
)

// Pebble has lost read errors in several places. These tests fail each read of a table in turn.

const (
	faultKeys     = 12
	faultVersions = 8 // of 1 KiB each, so that the versions of a key span blocks
)

// readFault fails one read of a table.
type readFault struct {
	remaining atomic.Int64 // the read that takes it to zero fails
	happened  atomic.Bool
}

func (f *readFault) inject(op errorfs.Op) error {
	if op.Kind != errorfs.OpFileReadAt || !strings.HasSuffix(op.Path, ".sst") || f.remaining.Add(-1) != 0 {
		return nil
	}
	f.happened.Store(true)
	return errorfs.ErrInjected
}

func openVersioned(t *testing.T, fs vfs.FS) *storage.Engine {
	t.Helper()
	e, err := storage.Open(storage.Options{
		FS: fs, Dir: "engine", Logger: slog.New(slog.DiscardHandler),
		Split:   func(key []byte) int { return min(len(key), len("k00")) },
		OnFatal: func(error) {}, // A failed compaction is fatal, but the tests inspect what it leaves.
	})
	check(t, err)
	return e
}

// rewrittenStore returns a directory with three tables. The second has a range deletion of the first,
// and rows inside that range. The third has one row after all others. It also returns all rows.
func rewrittenStore(t *testing.T) (_ *vfs.MemFS, rows []string) {
	t.Helper()
	fs := vfs.NewCrashableMem()
	e := openVersioned(t, fs)
	flush := func(write func(*storage.Batch)) {
		b := e.NewBatch()
		write(b)
		check(t, errors.Join(e.Apply(b), b.Close(), e.Flush()))
	}
	set := func(b *storage.Batch, key string) {
		value := strings.Repeat(key, 200)
		b.Set([]byte(key), []byte(value))
		rows = append(rows, key+"="+value)
	}

	flush(func(b *storage.Batch) { b.Set([]byte("k05/x"), []byte("deleted")) })
	flush(func(b *storage.Batch) {
		b.DeleteRange(storage.Span{Start: []byte("k00"), End: []byte("k99")})
		for i := range faultKeys * faultVersions {
			set(b, fmt.Sprintf("k%02d/%d", i/faultVersions, i%faultVersions))
		}
	})
	flush(func(b *storage.Batch) { set(b, "k50/0") })
	check(t, e.Close())
	return fs, rows
}

// firstRows returns up to limit rows, as a range with a limit reads them.
func firstRows(e *storage.Engine, limit int, next func(*storage.Iterator) bool) ([]string, error) {
	it, err := e.NewIter(storage.Span{})
	if err != nil {
		return nil, err
	}
	var rows []string
	for ok := it.First(); ok; ok = next(it) {
		rows = append(rows, string(it.Key())+"="+string(it.Value()))
		if len(rows) == limit {
			break
		}
	}
	return rows, it.Close()
}

// withEachReadFault opens a copy of fs for each read of use, and fails that read.
func withEachReadFault(t *testing.T, fs *vfs.MemFS, use func(e *storage.Engine, read int64)) {
	t.Helper()
	for read := int64(1); ; read++ {
		var fault readFault
		image := fs.CrashClone(vfs.CrashCloneCfg{})
		e := openVersioned(t, errorfs.Wrap(image, errorfs.InjectorFunc(fault.inject)))

		fault.remaining.Store(read)
		use(e, read)
		fault.remaining.Store(0)
		check(t, e.Close())

		if !fault.happened.Load() {
			if read == 1 {
				t.Fatal("no table was read")
			}
			return
		}
	}
}

func TestFailedReadNeverSkipsRows(t *testing.T) {
	t.Parallel()
	fs, rows := rewrittenStore(t)
	newest := slices.DeleteFunc(slices.Clone(rows), func(row string) bool { return !strings.Contains(row, "/0=") })

	for name, c := range map[string]struct {
		next func(*storage.Iterator) bool
		rows []string
	}{
		"Next":       {(*storage.Iterator).Next, rows},
		"NextPrefix": {(*storage.Iterator).NextPrefix, newest},
	} {
		for limit := 1; limit <= faultKeys; limit++ {
			withEachReadFault(t, fs, func(e *storage.Engine, read int64) {
				got, err := firstRows(e, limit, c.next)
				if err == nil && !slices.Equal(got, c.rows[:limit]) {
					t.Fatalf("%s, limit %d, read %d fails: got %.5s without an error", name, limit, read, got)
				}
			})
		}
	}
}

func TestFailedReadInACompactionLosesNothing(t *testing.T) {
	t.Parallel()
	fs, rows := rewrittenStore(t)

	withEachReadFault(t, fs, func(e *storage.Engine, read int64) {
		_ = e.Compact(t.Context(), storage.Span{}) // may report the fault

		got, err := firstRows(e, len(rows)+1, (*storage.Iterator).Next)
		if err != nil { // the compaction has not reached the fault
			got, err = firstRows(e, len(rows)+1, (*storage.Iterator).Next)
		}
		if err != nil || !slices.Equal(got, rows) {
			t.Fatalf("read %d fails: the store then has %d of %d rows (%v)", read, len(got), len(rows), err)
		}
	})
}
