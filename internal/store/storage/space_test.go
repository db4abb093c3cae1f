package storage_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"holdfast.dev/holdfast/internal/base/diskspace"
	"holdfast.dev/holdfast/internal/store/storage"
)

// smallVolume is a file system that reports a limited size for the directory "engine".
type smallVolume struct {
	vfs.FS
	size atomic.Int64
}

func (v *smallVolume) used() (n int64) {
	names, _ := v.List("engine")
	for _, name := range names {
		if info, err := v.Stat("engine/" + name); err == nil {
			n += info.Size()
		}
	}
	return n
}

func (v *smallVolume) leave(free int64) { v.size.Store(v.used() + free) }

func (v *smallVolume) GetDiskUsage(string) (vfs.DiskUsage, error) {
	size := v.size.Load()
	return vfs.DiskUsage{TotalBytes: uint64(size), AvailBytes: uint64(max(size-v.used(), 0))}, nil
}

// openSmall opens an engine that fails the test if it overfills its volume or leaks a claim.
func openSmall(t *testing.T) (*storage.Engine, *smallVolume) {
	v := &smallVolume{FS: vfs.NewMem()}
	v.leave(1 << 30)
	space := diskspace.New(v, "engine")
	fs := errorfs.Wrap(v, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileSyncData && v.used() > v.size.Load() {
			t.Errorf("%s overfills the volume", op.Path)
		}
		return nil
	}))
	e, err := storage.Open(storage.Options{FS: fs, Dir: "engine", Space: space, OnFatal: func(err error) { t.Error(err) }})
	check(t, err)
	check(t, e.SeparateValues())
	t.Cleanup(func() {
		check(t, e.Close())
		if free, _ := space.Free(); free != space.Available() {
			t.Errorf("%d bytes are still claimed", free-space.Available())
		}
	})
	return e, v
}

func rowKey(i int) []byte { return fmt.Appendf(nil, "r%07d", i) }

// writeRows sets every step-th row to random bytes, or deletes the row if size is 0.
func writeRows(e *storage.Engine, rows, step, size int) error {
	random, b := rand.NewChaCha8([32]byte{}), e.NewBatch()
	defer b.Close()
	for i, value := 0, make([]byte, size); i < rows; i += step {
		if _, _ = random.Read(value); size == 0 {
			b.Delete(rowKey(i))
		} else {
			b.Set(rowKey(i), value)
		}
		if b.Bytes() > 256<<10 || i+step >= rows {
			if err := e.Apply(b); err != nil {
				return err
			}
			b.Reset()
		}
	}
	return nil
}

func TestCompactNeedsLessSpaceThanTheLiveData(t *testing.T) {
	t.Parallel()
	for _, size := range []int{2000, 64 << 10} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			e, v := openSmall(t)
			rows, all := 96<<20/size, storage.Span{Start: []byte{0}}
			check(t, errors.Join(writeRows(e, rows, 1, size), e.Compact(t.Context(), all)))
			v.leave(40 << 20)
			check(t, errors.Join(writeRows(e, rows, 2, 0), e.Compact(t.Context(), all)))
			if used := v.used(); used > 52<<20 {
				t.Errorf("48 MiB of live data occupy %d MiB", used>>20)
			}
			for i := range rows {
				if _, ok, err := e.Get(rowKey(i), nil); err != nil || ok != (i%2 == 1) {
					t.Fatalf("row %d: found %t, %v", i, ok, err)
				}
			}
		})
	}
}

func TestCompactWithoutSpaceIsNotFatal(t *testing.T) {
	t.Parallel()
	for _, size := range []int{2000, 64 << 10} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			t.Parallel()
			e, v := openSmall(t)
			rows, all := 8<<20/size, storage.Span{Start: []byte{0}}
			check(t, errors.Join(writeRows(e, rows, 1, size), e.Compact(t.Context(), all)))
			v.leave(2 << 20)
			check(t, writeRows(e, rows, 10, 0))
			if err := e.Compact(t.Context(), all); !errors.Is(err, diskspace.ErrFull) {
				t.Errorf("Compact: %v", err)
			}
			v.leave(64 << 20)
			check(t, e.Compact(t.Context(), all))
		})
	}
}

func TestFlushWithoutSpaceIsNotFatal(t *testing.T) {
	t.Parallel()
	e, v := openSmall(t)
	v.leave(4096)
	check(t, writeRows(e, 10, 1, 4000))
	if err := e.Flush(); !errors.Is(err, diskspace.ErrFull) {
		t.Errorf("Flush: %v", err)
	}
	if _, ok, err := e.Get(rowKey(1), nil); !ok {
		t.Errorf("the row is not readable: %v", err)
	}
}

func TestLoadStopsBeforeTheVolumeIsFull(t *testing.T) {
	t.Parallel()
	e, v := openSmall(t)
	v.leave(16 << 20)
	if err := e.Load(func() error { return writeRows(e, 512, 1, 64<<10) }); !errors.Is(err, diskspace.ErrFull) || v.used() > 8<<20 {
		t.Errorf("Load wrote %d bytes and returned %v", v.used(), err)
	}
}

func TestUnfinishedFilesAreRemovedOnlyFromAnIntactState(t *testing.T) {
	t.Parallel()
	for _, state := range []string{"intact", "suspected", "missing blob file", "unreadable blob file"} {
		mem := vfs.NewMem()
		e := open(t, mem, func(err error) { t.Error(err) })
		check(t, errors.Join(e.SeparateValues(), writeRows(e, 4, 1, 4000), e.Flush(), e.Close()))
		f, err := mem.Create("engine/000900.sst", vfs.WriteCategoryUnspecified)
		check(t, errors.Join(err, f.Close()))
		before, err := mem.List("engine")
		check(t, err)
		full := errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpCreate || op.Kind == errorfs.OpFileWrite {
				return syscall.ENOSPC
			}
			if op.Kind == errorfs.OpStat && strings.HasSuffix(op.Path, ".blob") {
				return map[string]error{"missing blob file": syscall.ENOENT, "unreadable blob file": syscall.EIO}[state]
			}
			return nil
		}))
		err = storage.RemoveUnfinished(storage.Options{FS: full, Dir: "engine", Intact: func(storage.Reader) bool { return state != "suspected" }})
		if (err != nil) != strings.HasSuffix(state, "file") {
			t.Errorf("%s: %v", state, err)
		}
		after, err := mem.List("engine")
		check(t, err)
		removed := slices.DeleteFunc(before, func(name string) bool { return slices.Contains(after, name) })
		if want := map[string]string{"intact": "000900.sst"}[state]; strings.Join(removed, " ") != want {
			t.Errorf("%s: removed %v, want %q", state, removed, want)
		}
	}
}

// TestCrashDuringManifestSwitch loses random directory entries at every step of the first flush after
// a restart, which starts a new MANIFEST.
func TestCrashDuringManifestSwitch(t *testing.T) {
	t.Parallel()
	mem, fatal := vfs.NewCrashableMem(), func(err error) { t.Error(err) }
	e := open(t, mem, fatal)
	check(t, errors.Join(writeRows(e, 1, 1, 10), e.Flush(), e.Close()))
	var mu sync.Mutex
	var images []vfs.FS
	random := rand.New(rand.NewPCG(1, 1))
	e = open(t, errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		mu.Lock()
		defer mu.Unlock()
		for i := 0; i < 16 && (op.Kind == errorfs.OpFileSync || op.Kind == errorfs.OpRemove); i++ {
			images = append(images, mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: random}))
		}
		return nil
	})), fatal)
	check(t, errors.Join(writeRows(e, 2, 1, 10), e.Flush(), e.Close()))
	for _, image := range images {
		e := open(t, image, fatal)
		if _, ok, err := e.Get(rowKey(0), nil); !ok {
			t.Errorf("a flushed row is lost: %v", err)
		}
		check(t, e.Close())
	}
}

// TestBlobRewriteDoesNotWaitForCompactions occupies the only regular slot with a compaction that does
// not finish.
func TestBlobRewriteDoesNotWaitForCompactions(t *testing.T) {
	t.Parallel()
	v := &busyVolume{smallVolume: &smallVolume{FS: vfs.NewMem()}, blocked: make(chan struct{}), rewriting: make(chan struct{}), resume: make(chan struct{})}
	v.leave(1 << 30)
	e, err := storage.Open(storage.Options{FS: v, Dir: "engine", MemTableBytes: 256 << 10})
	check(t, err)
	defer func() { close(v.resume); check(t, e.Close()) }()
	all := storage.Span{Start: []byte{0}}
	check(t, errors.Join(e.SeparateValues(), writeRows(e, 600, 1, 4000), e.Compact(t.Context(), all), writeRows(e, 600, 2, 0), writeRows(e, 600, 3, 0)))
	if err := e.Compact(t.Context(), all); !errors.Is(err, diskspace.ErrFull) {
		t.Fatalf("the garbage was removed too early: %v", err)
	}
	v.busy.Store(true)
	for range 4 {
		check(t, errors.Join(writeRows(e, 1, 1, 10), e.Flush()))
	}
	select {
	case <-v.rewriting:
	case <-time.After(time.Minute):
		t.Error("no blob file was rewritten")
	}
}

// busyVolume blocks compactions once busy is set, and refuses rewrites until a compaction is blocked.
type busyVolume struct {
	*smallVolume
	busy                       atomic.Bool
	blocked, rewriting, resume chan struct{}
	block, rewrite             sync.Once
}

func (v *busyVolume) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if category == "pebble-compaction" && v.busy.Load() {
		v.block.Do(func() { close(v.blocked) })
		<-v.resume
	}
	if category == "pebble-blob-file-rewrite" {
		select {
		case <-v.blocked:
			v.rewrite.Do(func() { close(v.rewriting) })
		default:
			return nil, syscall.ENOSPC
		}
	}
	return v.FS.Create(name, category)
}
