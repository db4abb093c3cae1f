package seal

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

var unpaced = Pace{BytesPerSecond: math.MaxInt}

func filesOf(fs vfs.FS, ring *Keyring) Files {
	return Files{FS: fs, Ring: ring, Own: func(path string) bool { return !strings.HasSuffix(path, ".bak") }}
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func rotate(t testing.TB, ring *Keyring) {
	t.Helper()
	if whole, err := ring.Rotate(nil, testKEK(t, "k")); err != nil || !whole {
		t.Fatalf("Rotate: %v, %v", whole, err)
	}
}

func reencryptAll(t testing.TB, fs vfs.FS, ring *Keyring) {
	t.Helper()
	if done, err := filesOf(fs, ring).Reencrypt(t.Context(), unpaced); err != nil || !done || len(ring.Generations()) != 1 {
		t.Fatalf("Reencrypt: done %v, generations %v, %v", done, ring.Generations(), err)
	}
}

var sampleSegments = []string{"/data/log/1.seg", "/data/log/2.seg", "/data/log/3.seg"}

// writeSample writes one file of each kind. The second segment has a torn tail.
func writeSample(t testing.TB, fs vfs.FS, ring *Keyring) {
	t.Helper()
	check(t, errors.Join(MakeDir(fs, "/data/log"), MakeDir(fs, "/data/state"), WriteFile(fs, ring, "/data/CURRENT", []byte("current"))))
	var prev PrevSegment
	for i, path := range sampleSegments {
		w := must(CreateStream(fs, ring, path, StreamOptions{Segment: prev.Segment + 1, Prev: prev, Context: []byte(path), Preallocate: 8192}))(t)
		appendFrames(t, w, 3*i, 3*i+3)
		if prev = w.End(); i == 1 {
			must(w.Append([]byte("never acknowledged")))(t)
		}
		check(t, errors.Join(w.Sync(), w.Close()))
	}
	sealed := NewFS(fs, ring, "/data")
	for name, content := range map[string][]byte{"000001.sst": fill(70000), "MANIFEST-000002": []byte("manifest"), "marker.manifest.000001.MANIFEST-000002": nil} {
		f := must(sealed.Create("/data/state/"+name, vfs.WriteCategoryUnspecified))(t)
		must(f.Write(content))(t)
		check(t, errors.Join(f.Sync(), f.Close()))
	}
	check(t, SyncDir(fs, "/data/state"))
}

// readSegments returns an error unless the segments of writeSample have their content.
func readSegments(fs vfs.FS, ring *Keyring) error {
	readers, stale, err := OpenChain(fs, ring, sampleSegments)
	if err != nil || stale != "" {
		return fmt.Errorf("chain: %q, %w", stale, err)
	}
	for i, r := range readers {
		defer r.Close()
		for n := 3 * i; n <= 3*i+3; n++ {
			got, _, err := r.Next()
			if n == 3*i+3 && !errors.Is(err, io.EOF) || n < 3*i+3 && !bytes.Equal(got, payloadOf(n)) || string(r.Context()) != sampleSegments[i] {
				return fmt.Errorf("frame %d: %d bytes, %w", n, len(got), err)
			}
		}
	}
	return nil
}

// readSample is like readSegments, but checks every file.
func readSample(fs vfs.FS, ring *Keyring) error {
	if got, err := ReadFile(fs, ring, "/data/CURRENT"); err != nil || string(got) != "current" {
		return fmt.Errorf("CURRENT: %q, %w", got, err)
	}
	if err := readSegments(fs, ring); err != nil {
		return err
	}
	sealed := NewFS(fs, ring, "/data")
	if _, err := sealed.List("/data/state"); err != nil {
		return err
	}
	for name, want := range map[string][]byte{"000001.sst": fill(70000), "MANIFEST-000002": []byte("manifest")} {
		f, err := sealed.Open("/data/state/" + name)
		if err != nil {
			return err
		}
		got, err := io.ReadAll(f)
		if err := errors.Join(err, f.Close()); err != nil || !bytes.Equal(got, want) {
			return fmt.Errorf("%s: %d bytes, %w", name, len(got), err)
		}
	}
	return nil
}

func TestOldKeyOpensNoFileAfterRotation(t *testing.T) {
	t.Parallel()
	fs, ring := newRing(t)
	writeSample(t, fs, ring)
	put(t, fs, "/data/gone.tmp", raw(t, fs, "/data/CURRENT"))
	put(t, fs, "/data/CURRENT.bak", raw(t, fs, "/data/CURRENT"))
	staged := must(ring.Stage(testKEK(t, "new"), []uint32{0}))(t)
	old := reopenRing(t, fs)
	if got := old.Slots()[1]; !got.Pending || !slices.Equal(got.Replaces, []uint32{0}) {
		t.Fatalf("the staged slot was stored as %+v", got)
	}
	must(ring.Rotate(staged.Replaces, testKEK(t, "new")))(t)
	reencryptAll(t, fs, ring)

	files, _, err := filesOf(fs, ring).walk("/data")
	check(t, err)
	if len(files) != 8 {
		t.Fatalf("%d files remain, want the 7 of the sample and the operator's copy", len(files))
	}
	for _, f := range files {
		if _, err := old.classKey(f.path, f.head); f.own && err == nil {
			t.Errorf("the old keyring has the key of %s", f.path)
		}
	}
	current, _, _, err := parseRing(raw(t, fs, "/data/KEYRING"))
	check(t, err)
	if _, err := openGen(current, current.gens[0], old.ringKey.Reveal()); err == nil {
		t.Error("the old ring key opens the new generation")
	}
	_, err = OpenKeyring(fs, "/data", testKEK(t, "k"))
	oneOf(t, err, ErrWrongKEK)
	again := must(OpenKeyring(fs, "/data", testKEK(t, "new")))(t)
	check(t, readSample(fs, again))
	if s := again.Slots(); len(s) != 1 || s[0].Pending {
		t.Errorf("slots after the rotation: %+v", s)
	}
}

// TestRotationSurvivesPowerLoss cuts the power before every file operation of two rotations, and
// then finishes the rotation on what remains.
func TestRotationSurvivesPowerLoss(t *testing.T) {
	t.Parallel()
	mem, ring := newRing(t)
	writeSample(t, mem, ring)
	rng, points := rand.New(rand.NewPCG(1, 2)), 0
	fs := errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind.ReadOrWrite() == errorfs.OpIsRead {
			return nil
		}
		points++
		crashed := mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50 * (points % 3), RNG: rng})
		after := reopenRing(t, crashed)
		check(t, readSample(crashed, after))
		reencryptAll(t, crashed, after)
		check(t, readSample(crashed, reopenRing(t, crashed)))
		return nil
	}))
	ring = reopenRing(t, fs)
	for range 2 {
		rotate(t, ring)
		reencryptAll(t, fs, ring)
	}
	crashed := mem.CrashClone(vfs.CrashCloneCfg{})
	check(t, readSample(crashed, reopenRing(t, crashed)))
	if points < 100 {
		t.Errorf("only %d points", points)
	}
}

// TestReencryptionDiskErrors fails each operation in turn.
func TestReencryptionDiskErrors(t *testing.T) {
	t.Parallel()
	start, ring := newRing(t)
	writeSample(t, start, ring)
	rotate(t, ring)
	for at := 1; ; at++ {
		mem, left := start.CrashClone(vfs.CrashCloneCfg{}), -1
		fs := errorfs.Wrap(mem, errorfs.InjectorFunc(func(errorfs.Op) error {
			if left--; left == 0 {
				return errors.New("injected")
			}
			return nil
		}))
		ring := reopenRing(t, fs)
		left = at
		_, _ = filesOf(fs, ring).Reencrypt(t.Context(), unpaced)
		hit := left <= 0
		left = -1
		check(t, readSample(mem, reopenRing(t, mem)))
		reencryptAll(t, fs, ring)
		check(t, readSample(mem, reopenRing(t, mem)))
		if !hit {
			return
		}
	}
}

func TestGenerationOutlivesItsFiles(t *testing.T) {
	t.Parallel()
	kept := func(t *testing.T, fs vfs.FS, ring *Keyring) error {
		t.Helper()
		done, err := filesOf(fs, ring).Reencrypt(t.Context(), unpaced)
		if done || len(reopenRing(t, fs).Generations()) != 2 {
			t.Fatal("the previous generation was destroyed")
		}
		return err
	}
	t.Run("table that has not reached the disk", func(t *testing.T) {
		t.Parallel()
		fs, ring := newRing(t)
		f := must(NewFS(fs, ring, "/data").Create("/data/000001.sst", vfs.WriteCategoryUnspecified))(t)
		rotate(t, ring)
		check(t, kept(t, fs, ring))
		check(t, f.Close())
		reencryptAll(t, fs, ring)
		must(NewFS(fs, reopenRing(t, fs), "/data").Open("/data/000001.sst"))(t)
	})
	t.Run("open segment", func(t *testing.T) {
		t.Parallel()
		fs, ring := newRing(t)
		w := must(CreateStream(fs, ring, "/data/1.seg", StreamOptions{Segment: 1}))(t)
		before := w.Outdated()
		if rotate(t, ring); before || !w.Outdated() {
			t.Errorf("Outdated was %v and is %v", before, w.Outdated())
		}
		check(t, kept(t, fs, ring))
		w.Finish()
		reencryptAll(t, fs, ring)
	})
	t.Run("corrupt file", func(t *testing.T) {
		t.Parallel()
		fs, ring := newRing(t)
		writeSample(t, fs, ring)
		b := raw(t, fs, "/data/state/000001.sst")
		b[1000] ^= 1
		put(t, fs, "/data/state/000001.sst", b)
		rotate(t, ring)
		oneOf(t, kept(t, fs, ring), ErrTampered)
		if usage := must(filesOf(fs, ring).Survey())(t); usage[0].Files != 1 || usage[1].Files != 6 {
			t.Errorf("usage %+v", usage)
		}
	})
}

func TestReencryptionYieldsToOwner(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(vfs.FS, *Keyring) error{
		"removed":           func(fs vfs.FS, ring *Keyring) error { return ring.Guard(fs).Remove("/data/dir/file") },
		"directory removed": func(fs vfs.FS, ring *Keyring) error { return ring.Guard(fs).RemoveAll("/data/dir") },
		"replaced":          func(fs vfs.FS, ring *Keyring) error { return WriteFile(fs, ring, "/data/dir/file", []byte("new")) },
	} {
		fs, ring := newRing(t)
		check(t, errors.Join(MakeDir(fs, "/data/dir"), WriteFile(fs, ring, "/data/dir/file", []byte("old"))))
		rotate(t, ring)
		done, err := filesOf(fs, ring).Reencrypt(t.Context(), Pace{Progress: func(int) { check(t, change(fs, ring)) }})
		got, readErr := ReadFile(fs, ring, "/data/dir/file")
		if !done || err != nil || name == "replaced" && string(got) != "new" || name != "replaced" && !errors.Is(readErr, os.ErrNotExist) {
			t.Errorf("%s: done %v, %v; the file has %q, %v", name, done, err, got, readErr)
		}
	}
}

// TestCopyOfSegmentIsAuthenticated changes each byte and each length of re-encrypted segments. Even
// the newest copy has no torn tail.
func TestCopyOfSegmentIsAuthenticated(t *testing.T) {
	t.Parallel()
	fs, ring := newRing(t)
	writeSample(t, fs, ring)
	rotate(t, ring)
	reencryptAll(t, fs, ring)
	for _, path := range sampleSegments[1:] {
		good := raw(t, fs, path)
		for i := range good {
			b := bytes.Clone(good)
			b[i] ^= 0x10
			if put(t, fs, path, b); readSegments(fs, ring) == nil {
				t.Fatalf("%s: a change of byte %d was accepted", path, i)
			}
			if put(t, fs, path, good[:i]); i < len(good)-minMark-7 && readSegments(fs, ring) == nil { // a mark carries no data
				t.Fatalf("%s: a truncation to %d bytes was accepted", path, i)
			}
		}
		put(t, fs, path, good)
	}
	check(t, readSample(fs, ring))
}

func TestScrubFindsDestroyedGeneration(t *testing.T) {
	t.Parallel()
	fs, ring := newRing(t)
	writeSample(t, fs, ring)
	old := raw(t, fs, "/data/CURRENT")
	rotate(t, ring)
	reencryptAll(t, fs, ring)
	put(t, fs, "/data/CURRENT", old)
	var found []string
	check(t, Scrub(t.Context(), fs, ring, "/data", unpaced, func(f Finding) { found = append(found, f.Path) }))
	if !slices.Equal(found, []string{"/data/CURRENT"}) {
		t.Errorf("findings: %v", found)
	}
}

func TestRotationUnderPebble(t *testing.T) {
	t.Parallel()
	inner, dir, ring := diskFS(t)
	db := must(pebble.Open(dir+"/state-1", pebbleOptions(NewFS(inner, ring, dir), false)))(t)
	ctx, stop := context.WithCancel(t.Context())
	var written atomic.Int64
	flushed, failed := make(chan struct{}), make(chan error, 1)
	go func() {
		var err error
		for i := 0; err == nil && ctx.Err() == nil; i++ {
			if err = db.Set(canaryKey(i), canaryValue(i), pebble.NoSync); err == nil && i%200 == 199 {
				err = db.Flush()
				select {
				case flushed <- struct{}{}:
				case <-ctx.Done():
				}
			}
			written.Add(1)
		}
		failed <- err
	}()
	for range 6 {
		<-flushed
		rotate(t, ring)
		for done := false; !done; {
			done = must(filesOf(inner, ring).Reencrypt(t.Context(), unpaced))(t)
		}
		checkPebble(t, db, int(written.Load()))
	}
	stop()
	check(t, errors.Join(<-failed, db.Flush(), db.Close()))
	if len(ring.open.readers)+len(ring.open.streams)+len(ring.open.writers) != 0 {
		t.Errorf("files are still tracked: %+v", ring.open)
	}
	ring = must(OpenKeyring(inner, dir, testKEK(t, "k")))(t)
	db = must(pebble.Open(dir+"/state-1", pebbleOptions(NewFS(inner, ring, dir), false)))(t)
	checkPebble(t, db, int(written.Load()))
	check(t, db.Close())
	check(t, Scrub(t.Context(), inner, ring, dir, unpaced, func(f Finding) { t.Errorf("scrub: %+v", f) }))
}

func TestOpenTableReleasesOriginal(t *testing.T) {
	t.Parallel()
	inner, dir, ring := diskFS(t)
	fs, path := NewFS(inner, ring, dir), dir+"/000001.sst"
	writeTable(t, fs, path, fill(50000))
	f := must(fs.Open(path))(t)
	defer f.Close()
	rotate(t, ring)
	reencryptAll(t, inner, ring)
	head := make([]byte, headerSize)
	must(f.(*readFile).inner.ReadAt(head, 0))(t)
	if h := must(parseHeader(path, head))(t); h.generation != 2 || !bytes.Equal(must(io.ReadAll(f))(t), fill(50000)) {
		t.Errorf("the open table reads generation %d, or has changed", h.generation)
	}
}
