package seal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/diskspace"
)

// copyName is the name of a re-encrypted copy until it replaces its original in the same directory.
const copyName = "REENCRYPT" + tempSuffix

// Reencrypt makes one pass over the files and re-encrypts those of previous generations. It keeps no
// record of its progress, because each file's header names its generation. Only one call may run at
// a time.
//
// The previous generations are destroyed, and done is true, if a second scan finds none of their
// files and no writer could have created one. Otherwise the caller must call Reencrypt again. The
// newest segments of the logs are skipped until their writers have started new segments; see
// StreamWriter.Outdated. A file that cannot be re-encrypted does not stop the pass, unless the
// volume is full.
func (s Files) Reencrypt(ctx context.Context, pace Pace) (done bool, err error) {
	active := s.Ring.Generation()
	if s.Ring.Generations()[0] == active {
		return true, nil
	}
	s.Space = cmp.Or(s.Space, diskspace.New(s.FS, s.Ring.dir))
	r := &reencrypter{Files: s, Pace: pace, ctx: ctx, quiet: !s.Ring.writesBefore(active)}
	outdated := func(f surveyed) bool { return f.head.generation < active }
	files, _, failed := s.walk(s.Ring.dir)
	partial := failed != nil
	var empty []string
	for _, f := range files {
		if !outdated(f) || partial && f.head.class == classLog { // only a segment's successor knows its end
			continue
		}
		err := r.file(f)
		switch {
		case ctx.Err() != nil:
			return false, ctx.Err()
		case errors.Is(err, diskspace.ErrFull):
			return false, fmt.Errorf("re-encrypt %s: %w", f.path, err)
		case errors.Is(err, ErrIncomplete):
			empty = append(empty, f.path) // recovery removes it without a key
		case err != nil && f.own && failed == nil && !errors.Is(err, errChanged) && !errors.Is(err, os.ErrNotExist):
			failed = fmt.Errorf("re-encrypt %s: %w", f.path, err)
		}
	}
	if failed != nil || !r.quiet {
		return false, failed
	}
	files, dirs, err := s.walk(s.Ring.dir)
	if err != nil || slices.ContainsFunc(files, func(f surveyed) bool { return f.own && outdated(f) && !slices.Contains(empty, f.path) }) {
		return false, err
	}
	// A removal or rename that is not durable could bring back a file after its key is gone.
	for _, dir := range dirs {
		if err := removeIfExists(s.FS, s.FS.PathJoin(dir, copyName)); err != nil {
			return false, err
		}
		if err := SyncDir(s.FS, dir); err != nil && !errors.Is(err, os.ErrNotExist) {
			return false, err
		}
	}
	err = s.Ring.destroyBefore(active)
	return err == nil, err
}

// RemoveCopies removes the unfinished copies that an interrupted Reencrypt has left in dirs.
func RemoveCopies(fs vfs.FS, dirs ...string) (err error) {
	for _, dir := range dirs {
		err = errors.Join(err, removeIfExists(fs, fs.PathJoin(dir, copyName)))
	}
	return err
}

func removeIfExists(fs vfs.FS, path string) error {
	if err := fs.Remove(path); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

// reencrypter is one pass of Reencrypt.
type reencrypter struct {
	Files
	pacer
	space *diskspace.Claim // for the copy of the current file
	quiet bool             // no file of a previous generation was being written when the pass began
}

// file re-encrypts one file, unless it is still being written.
func (r *reencrypter) file(f surveyed) error {
	place, err := r.Ring.place(f.path)
	if err != nil {
		return err
	}
	r.space = r.Space.Claim(diskspace.Rewrite)
	defer r.space.Release()
	r.Ring.guard.claim(f.path)
	if h, ok, err := r.header(f.path); !ok || h != f.head {
		return errors.Join(err, errChanged)
	}
	kind, _ := classify(r.FS.PathBase(f.path))
	switch live := r.Ring.liveStream(place); {
	case f.temporary() && r.quiet: // left by a crash
		return r.remove(f.path)
	case live != nil:
		return live.reencrypt(r, f)
	case f.temporary(), r.Ring.isWriting(place):
		return nil
	case f.head.format == formatStream:
		w, err := r.stream(f, place, nil, r.proceed)
		if w != nil {
			err = errors.Join(err, w.Close())
		}
		return err
	case kind == kindMarker:
		whole, err := NewFS(r.FS, r.Ring, r.Ring.dir).checkMarker(f.path)
		if err != nil {
			return err
		}
		if !whole { // Pebble never sees it, and so never removes it
			return r.remove(f.path)
		}
	}
	return r.object(f, place)
}

// proceed claims the space for the next n bytes of a copy, and applies the rate limit.
func (r *reencrypter) proceed(n int) error {
	if err := r.space.Use(n); err != nil {
		return err
	}
	return r.pace(n)
}

func (r *reencrypter) remove(path string) error {
	return r.Ring.guard.ifUnchanged(func() error { return r.FS.Remove(path) })
}

func (r *reencrypter) copyPath(f surveyed) string {
	return r.FS.PathJoin(r.FS.PathDir(f.path), copyName)
}

// create creates the file for the copy of f, unless the directory is being removed.
func (r *reencrypter) create(f surveyed) (file vfs.File, err error) {
	err = r.Ring.guard.ifUnchanged(func() error {
		file, err = r.FS.Create(r.copyPath(f), vfs.WriteCategoryUnspecified)
		return err
	})
	return file, err
}

// replace renames the durable copy over f if err is nil. Otherwise it removes the copy.
func (r *reencrypter) replace(f surveyed, err error) error {
	if err == nil {
		err = r.Ring.guard.ifUnchanged(func() error { return r.FS.Rename(r.copyPath(f), f.path) })
	}
	if err != nil {
		_ = r.FS.Remove(r.copyPath(f)) // the next pass overwrites or removes it
	}
	return err
}

func (r *reencrypter) object(f surveyed, place string) error {
	in, err := r.FS.Open(f.path, vfs.SequentialReadsOption)
	if err != nil {
		return err
	}
	defer in.Close() // read-only, so the error does not matter
	src, err := openObject(r.Ring, in, f.path, place, f.head.class)
	if err != nil {
		return err
	}
	out, err := r.create(f)
	if err != nil {
		return err
	}
	w, err := newObjectWriter(r.Ring, out, f.path, place, f.head.class)
	if err != nil {
		return r.replace(f, errors.Join(err, out.Close()))
	}
	defer w.release()
	if err = r.copyChunks(w, src); err == nil {
		err = w.sync(out.Sync)
	}
	if err := r.replace(f, errors.Join(err, out.Close())); err != nil {
		return err
	}
	// Pebble keeps its tables open, which would keep the space of every original allocated.
	for _, open := range r.Ring.readersOf(place) {
		open.reopen()
	}
	return nil
}

func (r *reencrypter) copyChunks(w *objectWriter, src *chunkReader) error {
	buf := make([]byte, min(src.size, aheadBytes))
	defer clear(buf)
	for at := int64(0); at < src.size; at += aheadBytes {
		piece := buf[:min(aheadBytes, src.size-at)]
		if err := r.proceed(len(piece)); err != nil {
			return err
		}
		if _, err := src.ReadAt(piece, at); err != nil {
			return err
		}
		if _, err := w.Write(piece); err != nil {
			return err
		}
	}
	return nil
}

// openStream opens a stream so that it ends where its owner would end it. If end is not nil, it is
// the position of the stream's writer.
func (r *reencrypter) openStream(f surveyed, place string, end *PrevSegment) (*StreamReader, error) {
	if f.next != "" {
		next, err := OpenStream(r.FS, r.Ring, f.next, true)
		if err == nil {
			end, err = new(next.Prev()), next.Close()
		}
		if err != nil && !errors.Is(err, ErrIncomplete) {
			return nil, err
		}
	}
	src, err := openStream(r.FS, r.Ring, f.path, place, f.head.class, end == nil)
	if err == nil && end != nil {
		if err := src.EndAt(*end); err != nil {
			return nil, errors.Join(err, src.Close())
		}
	}
	return src, err
}

// stream replaces a stream with a copy that has the same frames. It returns the writer of the copy,
// which the caller must close or continue to use.
func (r *reencrypter) stream(f surveyed, place string, end *PrevSegment, pace func(int) error) (*StreamWriter, error) {
	src, err := r.openStream(f, place, end)
	if err != nil {
		return nil, err
	}
	last, err := src.End()
	if err := errors.Join(err, src.Close()); err != nil {
		return nil, err
	}
	o := StreamOptions{Segment: src.segment, Prev: src.Prev(), Context: src.Context()}
	if f.head.class == classLog { // the next segment refers to the end of the original
		o.origin = &origin{frames: src.number - 1, endOffset: last.EndOffset, lastTag: last.LastTag}
	}
	if src, err = r.openStream(f, place, &last); err != nil {
		return nil, err
	}
	defer src.Close() // read-only, so the error does not matter
	out, err := r.create(f)
	if err != nil {
		return nil, err
	}
	w, err := newStreamWriter(r.Ring, out, f.path, place, f.head.class, o, 0)
	if err != nil {
		return nil, r.replace(f, errors.Join(err, out.Close()))
	}
	w.write = func(frame []byte, _ int64) error { _, err := out.Write(frame); return err }
	if err := r.replace(f, copyFrames(w, src, o, pace)); err != nil {
		return nil, errors.Join(err, w.Close())
	}
	return w, nil
}

// copyFrames writes the frames of src to the new stream w, and makes them durable.
func copyFrames(w *StreamWriter, src *StreamReader, o StreamOptions, pace func(int) error) error {
	if err := w.start(o, 0); err != nil {
		return err
	}
	w.synced = w.offset // true by the time that the copy is visible
	for {
		payload, _, err := src.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
		if err := pace(len(payload) + frameHead + frameExtra); err != nil {
			return err
		}
		if len(payload) == 0 && o.origin == nil {
			continue // it recorded a sync
		}
		if _, err := w.Append(payload); err != nil {
			return err
		}
	}
	if err := w.Sync(); err != nil {
		return err
	}
	if o.origin == nil { // see streamFile.sync
		if _, err := w.Append(nil); err != nil {
			return err
		}
	}
	return w.file.Sync()
}

// reencrypt replaces a stream that Pebble is still appending to, and continues in the copy. Pebble
// has no call that starts a new MANIFEST. Its writes wait for the copy, so the copy is not paced.
func (f *streamFile) reencrypt(r *reencrypter, file surveyed) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	old := f.w
	if old.closed {
		return errChanged
	}
	if old.err != nil {
		return old.err
	}
	w, err := r.stream(file, old.place, new(old.End()), r.space.Use)
	if err != nil {
		return err
	}
	f.w, f.clean = w, false
	if err := SyncDir(r.FS, r.FS.PathDir(file.path)); err != nil {
		w.err = fmt.Errorf("sync the directory of %s: %w", file.path, err) // a crash might restore the original
	}
	return errors.Join(w.err, old.Close())
}
