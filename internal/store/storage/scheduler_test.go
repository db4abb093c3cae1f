package storage_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/store/storage"
)

// TestCorruptCompaction: a compaction that meets a damaged table is tried again now and then, not all the time. One that is asked for fails.
func TestCorruptCompaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := vfs.NewMem()
		e := open(t, fs, func(err error) { t.Error(err) })
		const tables = 3 // one more, and they are compacted
		for range tables {
			put(t, e)
		}
		if err := e.Close(); err != nil {
			t.Fatal(err)
		}
		names, err := fs.List("engine")
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range names {
			if strings.HasSuffix(name, ".sst") {
				damage(t, fs, fs.PathJoin("engine", name), 20)
			}
		}
		var told atomic.Int64
		e, err = storage.Open(storage.Options{FS: fs, Dir: "engine", OnFatal: func(err error) { t.Error(err) }, OnCorrupt: func(err error) {
			if told.Add(1) > 1000 {
				panic(err) // time would not pass any more
			}
		}})
		if err != nil {
			t.Fatal(err)
		}
		put(t, e)
		put(t, e)
		<-time.After(time.Minute)
		if n := told.Load(); n < 2 || n > 30 {
			t.Errorf("damage was met %d times within a minute", n)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := e.Compact(ctx, storage.Span{Start: []byte{0}}); !errors.Is(err, storage.ErrCorrupt) {
			t.Errorf("a compaction of damaged tables: %v", err)
		}
		if err := e.Close(); err != nil {
			t.Fatal(err)
		}
	})
}

// TestCrowded: where a damaged table keeps compactions from making room, a batch fails in the end. It must not wait for ever: a new state is
// installed between two batches.
func TestCrowded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := vfs.NewMem()
		e := open(t, fs, func(err error) { t.Error(err) })
		put(t, e)
		if err := e.Close(); err != nil {
			t.Fatal(err)
		}
		names, err := fs.List("engine")
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range names {
			if strings.HasSuffix(name, ".sst") {
				damage(t, fs, fs.PathJoin("engine", name), 20)
			}
		}
		e, err = storage.Open(storage.Options{FS: fs, Dir: "engine", OnFatal: func(err error) { t.Error(err) }, OnCorrupt: func(error) {}})
		if err != nil {
			t.Fatal(err)
		}
		applied := 0
		for ; err == nil && applied < 100; applied++ {
			b := e.NewBatch()
			b.Set([]byte("a"), []byte("1"))
			b.Set([]byte("z"), []byte("2"))
			if err = errors.Join(e.Apply(b), b.Close()); err == nil {
				err = e.Flush()
			}
			<-time.After(time.Second)
		}
		if !errors.Is(err, storage.ErrCorrupt) || applied < 10 {
			t.Errorf("batch %d: %v", applied, err)
		}
		if err := errors.Join(e.Flush(), e.Close()); err != nil {
			t.Error(err)
		}
	})
}

// TestOpenWaitsForNoCompaction: a crash leaves compactions undone, and a member has to serve before they are.
func TestOpenWaitsForNoCompaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const compaction = time.Hour
		fs := vfs.NewCrashableMem()
		e := open(t, slowCompactions{fs, compaction}, func(err error) { t.Error(err) })
		for range 8 {
			put(t, e)
		}
		image := fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rand.New(rand.NewPCG(1, 1))})
		if err := e.Close(); err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		e = open(t, slowCompactions{image, compaction}, func(err error) { t.Error(err) })
		if took := time.Since(began); took >= compaction {
			t.Errorf("Open took %v", took)
		}
		<-time.After(2 * compaction)
		if e.Metrics().Compactions == 0 {
			t.Error("the compaction was never done")
		}
		if err := e.Close(); err != nil {
			t.Fatal(err)
		}
	})
}

// slowCompactions is a file system on which each table of a compaction takes a time.
type slowCompactions struct {
	vfs.FS
	each time.Duration
}

func (s slowCompactions) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if category == "pebble-compaction" {
		<-time.After(s.each)
	}
	return s.FS.Create(name, category)
}

// put writes a table.
func put(t *testing.T, e *storage.Engine) {
	t.Helper()
	b := e.NewBatch()
	b.Set([]byte("a"), []byte("1"))
	b.Set([]byte("z"), []byte("2"))
	if err := errors.Join(e.Apply(b), b.Close(), e.Flush()); err != nil {
		t.Fatal(err)
	}
}

func TestCompactionsWaitDuringBurstOfLargeValues(t *testing.T) {
	for _, c := range []struct {
		name           string
		flushes        int
		deletes, waits bool
	}{
		{name: "short burst", flushes: 8, waits: true},
		{name: "long burst", flushes: 30},
		{name: "deletions", flushes: 8, deletes: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			e, err := storage.Open(storage.Options{FS: vfs.NewMem(), Dir: "engine", MemTableBytes: 1 << 20})
			check(t, err)
			defer e.Close()
			check(t, e.SeparateValues())
			for range c.flushes {
				b := e.NewBatch()
				b.Set([]byte("a"), make([]byte, 230<<10))
				if c.deletes {
					b.DeleteSized([]byte("b"), storage.MaxInlineValue+1)
				}
				check(t, errors.Join(e.Apply(b), b.Close(), e.Flush()))
				synctest.Wait()
			}
			if m := e.Metrics(); (m.Compactions == 0) != c.waits || m.L0Sublevels > 10 {
				t.Errorf("%s: %d compactions and %d sublevels, want waiting = %t", c.name, m.Compactions, m.L0Sublevels, c.waits)
			}
			<-time.After(time.Second)
			if n := e.Metrics().L0Sublevels; n >= 4 {
				t.Errorf("%s: %d sublevels remain after the burst, want fewer than 4", c.name, n)
			}
		})
	}
}
