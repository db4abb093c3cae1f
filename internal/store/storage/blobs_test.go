package storage_test

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/storage"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func largeKey(i int) []byte { return fmt.Appendf(nil, "k%03d", i) }

// largeValue returns a value that identifies a version of a key, or nil for version 0.
func largeValue(i, version int) []byte {
	if version == 0 {
		return nil
	}
	word := fmt.Appendf(nil, "<%03d.%05d>", i, version)
	return bytes.Repeat(word, storage.MaxInlineValue/len(word)+1+(i+version)%7*100)
}

// setVersions writes the given version of each key, and deletes the keys with version 0.
func setVersions(t *testing.T, e *storage.Engine, versions map[int]int) {
	t.Helper()
	b := e.NewBatch()
	for i, version := range versions {
		if version == 0 {
			b.DeleteSized(largeKey(i), storage.MaxInlineValue)
		} else {
			b.Set(largeKey(i), largeValue(i, version))
		}
	}
	check(t, errors.Join(e.Apply(b), b.Close()))
}

// everyNth returns the same version for every nth of 100 keys.
func everyNth(n, version int) map[int]int {
	versions := map[int]int{}
	for i := 0; i < 100; i += n {
		versions[i] = version
	}
	return versions
}

func blobFiles(t *testing.T, fs vfs.FS) (files int, size int64) {
	t.Helper()
	names, err := fs.List("engine")
	check(t, err)
	for _, name := range names {
		if info, err := fs.Stat("engine/" + name); err == nil && strings.HasSuffix(name, ".blob") {
			files, size = files+1, size+info.Size()
		}
	}
	return files, size
}

// TestSeparateValues checks that an engine writes no blob files until it is told to, because earlier
// releases must be able to open it, and that it continues after a restart.
func TestSeparateValues(t *testing.T) {
	t.Parallel()
	fs := vfs.NewMem()
	e := open(t, fs, func(err error) { t.Error(err) })
	setVersions(t, e, everyNth(1, 1))
	check(t, e.Flush())
	if files, _ := blobFiles(t, fs); files != 0 {
		t.Fatalf("%d blob files exist before SeparateValues", files)
	}
	check(t, errors.Join(e.SeparateValues(), e.Close()))
	e = open(t, fs, func(err error) { t.Error(err) })
	setVersions(t, e, everyNth(1, 2))
	check(t, errors.Join(e.Flush(), e.Close()))

	e = open(t, fs, func(err error) { t.Error(err) })
	defer e.Close()
	_, size := blobFiles(t, fs)
	if m := e.Metrics(); size == 0 || m.DiskBytes < m.BlobBytes || m.BlobBytes < 100*storage.MaxInlineValue {
		t.Errorf("the blob files have %d bytes, and the metrics are %+v", size, m)
	}
}

// TestCompactRemovesDeletedValues deletes too few values to cause an automatic rewrite.
func TestCompactRemovesDeletedValues(t *testing.T) {
	t.Parallel()
	e := open(t, vfs.NewMem(), func(err error) { t.Error(err) })
	defer e.Close()
	check(t, e.SeparateValues())
	setVersions(t, e, everyNth(1, 1))
	check(t, e.Flush())
	before := e.Metrics().BlobBytes
	setVersions(t, e, everyNth(10, 0))
	check(t, e.Compact(t.Context(), storage.Span{Start: []byte{0}}))
	if m := e.Metrics(); m.BlobGarbageBytes != 0 || m.BlobBytes > before-9*storage.MaxInlineValue {
		t.Errorf("the blob files had %d bytes, and the metrics are now %+v", before, m)
	}
}

// TestBlobCrash takes crash images while values are replaced and blob files are rewritten. Each image
// must contain the state after some batch.
func TestBlobCrash(t *testing.T) {
	t.Parallel()
	const keys = 60
	for seed := range uint64(4) {
		r := rand.New(rand.NewPCG(seed, 2))
		fs := vfs.NewCrashableMem()
		e := open(t, fs, func(err error) { t.Error(err) })
		states := [][keys]int{{}}
		for n := 1; n <= 150; n++ {
			if n == 20 {
				check(t, e.SeparateValues())
			}
			state, changes := states[n-1], map[int]int{}
			for range 1 + r.IntN(6) {
				changes[r.IntN(keys)] = n * min(r.IntN(5), 1)
			}
			changes[0] = n
			for i, version := range changes {
				state[i] = version
			}
			states = append(states, state)
			setVersions(t, e, changes)
			if r.IntN(30) == 0 {
				check(t, e.Compact(t.Context(), storage.Span{Start: []byte{0}}))
			}
			if n != 20 && r.IntN(10) > 0 {
				continue
			}
			image := open(t, fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: r.IntN(3) * 50, RNG: r}), func(err error) { t.Error(err) })
			var applied int
			for i := range keys {
				value, ok, err := image.Get(largeKey(i), nil)
				check(t, err)
				if i == 0 && ok {
					_, err := fmt.Sscanf(string(value), "<000.%d>", &applied)
					check(t, err)
				}
				if !bytes.Equal(value, largeValue(i, states[applied][i])) {
					t.Fatalf("seed %d: key %d is %.11q after batch %d, want version %d", seed, i, value, applied, states[applied][i])
				}
			}
			check(t, image.Close())
		}
		check(t, e.Close())
	}
}

// TestCorruptBlobRewrite checks that a rewrite reports a corrupt blob file without a panic, and that
// the engine stays usable until it is replaced.
func TestCorruptBlobRewrite(t *testing.T) {
	t.Parallel()
	var corrupt atomic.Bool
	fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if corrupt.Load() && strings.HasSuffix(op.Path, ".blob") && op.Kind == errorfs.OpFileReadAt && op.Offset == 0 {
			return fault.New(fault.Corrupt, "authentication failed")
		}
		return nil
	}))
	var reports atomic.Int64
	e, err := storage.Open(storage.Options{FS: fs, Dir: "engine", OnFatal: func(err error) { t.Error(err) }, OnCorrupt: func(error) { reports.Add(1) }})
	check(t, err)
	check(t, e.SeparateValues())
	setVersions(t, e, everyNth(1, 1))
	check(t, e.Flush())
	corrupt.Store(true)
	setVersions(t, e, map[int]int{50: 0})
	if err := e.Compact(t.Context(), storage.Span{Start: []byte{0}}); !errors.Is(err, storage.ErrCorrupt) {
		t.Errorf("Compact: %v", err)
	}
	setVersions(t, e, everyNth(1, 7))
	if value, _, err := e.Get(largeKey(1), nil); err != nil || !bytes.Equal(value, largeValue(1, 7)) {
		t.Errorf("Get: %.11q, %v", value, err)
	}
	if reports.Load() == 0 {
		t.Error("the corruption was not reported")
	}
	check(t, e.Close())
}

// TestMissingBlobFile removes the blob files while the engine is open, and then opens it again.
func TestMissingBlobFile(t *testing.T) {
	t.Parallel()
	fs := vfs.NewMem()
	var reported atomic.Bool
	o := storage.Options{FS: fs, Dir: "engine", OnFatal: func(err error) { t.Error(err) }, OnCorrupt: func(error) { reported.Store(true) }}
	e, err := storage.Open(o)
	check(t, err)
	check(t, e.SeparateValues())
	setVersions(t, e, everyNth(1, 1))
	check(t, e.Flush())
	names, err := fs.List("engine")
	check(t, err)
	for _, name := range names {
		if strings.HasSuffix(name, ".blob") {
			check(t, fs.Remove("engine/"+name))
		}
	}
	running, err := e.MissingFiles()
	if err != nil || len(running) != 1 || !strings.HasSuffix(running[0], ".blob") {
		t.Errorf("Engine.MissingFiles: %v, %v", running, err)
	}
	if _, _, err := e.Get(largeKey(1), nil); !errors.Is(err, storage.ErrCorrupt) || !reported.Load() {
		t.Errorf("Get: %v; reported: %t", err, reported.Load())
	}
	check(t, e.Close())
	if stopped, err := storage.MissingFiles(o); err != nil || !slices.Equal(stopped, running) {
		t.Errorf("MissingFiles: %v, %v", stopped, err)
	}
	if _, err := storage.Open(o); !errors.Is(err, storage.ErrCorrupt) {
		t.Errorf("Open: %v", err)
	}
}

// TestCompactMergesBlobFiles writes one long-lived value in each flush.
func TestCompactMergesBlobFiles(t *testing.T) {
	t.Parallel()
	fs := vfs.NewMem()
	e := open(t, fs, func(err error) { t.Error(err) })
	check(t, e.SeparateValues())
	for i := range 30 {
		b := e.NewBatch()
		b.Set([]byte("a"), nil) // like the applied index, these keys make all tables overlap
		b.Set(largeKey(i), largeValue(i, 1))
		b.Set([]byte("z"), nil)
		check(t, errors.Join(e.Apply(b), b.Close(), e.Flush()))
	}
	setVersions(t, e, map[int]int{0: 2})
	check(t, errors.Join(e.Compact(t.Context(), storage.Span{Start: []byte{0}}), e.Close()))
	if files, _ := blobFiles(t, fs); files > 8 {
		t.Errorf("%d blob files remain", files)
	}
}

// TestFailedBlobWrite checks that a flush that cannot finish its blob file is fatal, without a panic.
func TestFailedBlobWrite(t *testing.T) {
	t.Parallel()
	injected := errors.New("input/output error")
	for _, kind := range []errorfs.OpKind{errorfs.OpFileWrite, errorfs.OpFileSyncData} {
		fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == kind && strings.HasSuffix(op.Path, ".blob") {
				return injected
			}
			return nil
		}))
		fatal := make(chan error, 1)
		e := open(t, fs, func(err error) { fatal <- err })
		check(t, e.SeparateValues())
		setVersions(t, e, map[int]int{0: 1})
		go func() { fatal <- e.Flush() }() // Flush must not return
		if err := <-fatal; !errors.Is(err, injected) {
			t.Errorf("operation %v: got %v, want the error of the disk", kind, err)
		}
	}
}
