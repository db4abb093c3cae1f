package seal

import (
	"errors"
	"fmt"
	"io"
	"sort"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// objectOffset maps a plaintext offset to the start of its chunk in a format 1 file.
func objectOffset(off int64) int64 {
	if off <= 0 {
		return 0
	}
	return preambleSize + off/chunkSize*sealedChunk
}

func unsupported(op, name string) error {
	return fmt.Errorf("%s %s: %w", op, name, vfs.ErrUnsupported)
}

// objectFile is a format 1 file that is being written.
type objectFile struct {
	w      *objectWriter
	marker bool
	closed bool
}

var _ vfs.File = (*objectFile)(nil)

// Close finalizes and closes the file. If the file is a marker, Close also syncs the file, because
// Pebble syncs only the marker's directory.
func (f *objectFile) Close() error {
	if f.closed {
		return fmt.Errorf("close %s: the file is already closed", f.w.path)
	}
	f.closed = true
	defer f.w.release()
	var err error
	if f.marker {
		err = f.Sync()
	}
	return errors.Join(err, f.w.close())
}

// Read always fails, because an object cannot be read until it is complete.
func (f *objectFile) Read([]byte) (int, error) { return 0, unsupported("read", f.w.path) }

// ReadAt always fails, because an object cannot be read until it is complete.
func (f *objectFile) ReadAt([]byte, int64) (int, error) { return 0, unsupported("read", f.w.path) }

// Write encrypts and appends p. It fails once the file has been synced or closed.
func (f *objectFile) Write(p []byte) (int, error) {
	if f.marker && len(p) > 0 {
		return 0, fmt.Errorf("write %s: a marker must be empty", f.w.path)
	}
	return f.w.Write(p)
}

// WriteAt always fails, because sealed data cannot be modified in place.
func (f *objectFile) WriteAt([]byte, int64) (int, error) { return 0, unsupported("write at", f.w.path) }

// Preallocate reserves the space needed to store the given plaintext range.
func (f *objectFile) Preallocate(offset, length int64) error {
	from, to := objectOffset(offset), objectOffset(offset+length-1)+sealedChunk
	return f.w.file.Preallocate(from, to-from)
}

// Stat returns file information whose size is the number of plaintext bytes written.
func (f *objectFile) Stat() (vfs.FileInfo, error) {
	info, err := f.w.file.Stat()
	if err != nil {
		return nil, err
	}
	return sizedInfo{FileInfo: info, size: f.w.size}, nil
}

// Sync finalizes the file and makes it durable.
func (f *objectFile) Sync() error { return f.w.sync(f.w.file.Sync) }

// SyncData finalizes the file and makes it durable.
func (f *objectFile) SyncData() error { return f.w.sync(f.w.file.SyncData) }

// SyncTo starts writing the complete chunks before length to the device. SyncTo neither finalizes
// the file nor guarantees durability.
func (f *objectFile) SyncTo(length int64) (bool, error) {
	if err := f.w.flush(); err != nil {
		return false, err
	}
	chunks := min(length/chunkSize, f.w.index)
	_, err := f.w.file.SyncTo(preambleSize + chunks*sealedChunk)
	return false, err
}

// Prefetch does nothing, because a file that is being written is already cached.
func (f *objectFile) Prefetch(int64, int64) error { return nil }

// Fd returns the descriptor of the inner file. If the inner file has no descriptor, Fd returns an
// invalid descriptor other than InvalidFd. If Fd returned InvalidFd, Pebble would call Sync before
// the last write and finalize the file prematurely.
func (f *objectFile) Fd() uintptr {
	if fd := f.w.file.Fd(); fd != vfs.InvalidFd {
		return fd
	}
	return vfs.InvalidFd - 1
}

// readFile is a sealed file of either format that is being read.
type readFile struct {
	name     string
	size     int64
	physical func(int64) int64 // maps a plaintext offset to an offset in inner
	pos      int64

	// These fields are set for a table that Reencrypt may replace while it is open.
	ring *Keyring
	open func() (vfs.File, *chunkReader, error)

	mu     sync.RWMutex
	inner  vfs.File
	src    io.ReaderAt
	closed bool
}

var _ vfs.File = (*readFile)(nil)

// Close closes the inner file.
func (f *readFile) Close() error {
	if f.ring != nil {
		f.ring.track(func(o *openFiles) { delete(o.readers, f) })
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.closed = true
	if ahead, ok := f.src.(*readAhead); ok {
		ahead.release()
	}
	return f.inner.Close()
}

// reopen switches to the re-encrypted copy of the file. If that fails, the original stays readable.
func (f *readFile) reopen() {
	inner, src, err := f.open()
	if err != nil {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.closed && src.size == f.size {
		f.inner, f.src, inner = inner, src, f.inner
	}
	_ = inner.Close() // read-only
}

// Read reads authenticated plaintext from the current position.
func (f *readFile) Read(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	n, err := f.ReadAt(p, f.pos)
	f.pos += int64(n)
	if n > 0 && errors.Is(err, io.EOF) {
		err = nil
	}
	return n, err
}

// ReadAt reads authenticated plaintext.
func (f *readFile) ReadAt(p []byte, off int64) (int, error) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.src.ReadAt(p, off)
}

// Write always fails, because the file is read-only.
func (f *readFile) Write([]byte) (int, error) { return 0, unsupported("write", f.name) }

// WriteAt always fails, because sealed data cannot be modified in place.
func (f *readFile) WriteAt([]byte, int64) (int, error) { return 0, unsupported("write at", f.name) }

// Preallocate always fails, because the file is read-only.
func (f *readFile) Preallocate(int64, int64) error { return unsupported("preallocate", f.name) }

// Stat returns file information with the plaintext size.
func (f *readFile) Stat() (vfs.FileInfo, error) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	info, err := f.inner.Stat()
	if err != nil {
		return nil, err
	}
	return sizedInfo{FileInfo: info, size: f.size}, nil
}

// Sync syncs the inner file.
func (f *readFile) Sync() error {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.inner.Sync()
}

// SyncData syncs the inner file.
func (f *readFile) SyncData() error {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.inner.SyncData()
}

// SyncTo does nothing, because the file is read-only.
func (f *readFile) SyncTo(int64) (bool, error) { return false, nil }

// Prefetch prefetches the ciphertext for the given plaintext range.
func (f *readFile) Prefetch(offset, length int64) error {
	f.mu.RLock()
	defer f.mu.RUnlock()
	if length <= 0 {
		return nil
	}
	from := f.physical(offset)
	return f.inner.Prefetch(from, f.physical(offset+length-1)+sealedChunk-from)
}

// Fd returns the descriptor of the inner file, for access pattern hints. Reads from the descriptor
// return ciphertext.
func (f *readFile) Fd() uintptr {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.inner.Fd()
}

// streamFile is a format 2 file that is being written. Each Write produces one or more frames.
type streamFile struct {
	path  string
	mu    sync.Mutex // excludes reencrypt, which replaces w
	w     *StreamWriter
	size  int64
	clean bool // nothing was written since the last sync
}

var _ vfs.File = (*streamFile)(nil)

// writeFrame is the maximum number of bytes that Write puts into one frame.
const writeFrame = 1 << 20

// Close closes the file without syncing it.
func (f *streamFile) Close() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.w.ring.track(func(o *openFiles) {
		if o.streams[f.w.place] == f {
			delete(o.streams, f.w.place)
		}
	})
	return f.w.Close()
}

// Read always fails. To read the file, open it again.
func (f *streamFile) Read([]byte) (int, error) { return 0, unsupported("read", f.path) }

// ReadAt always fails. To read the file, open it again.
func (f *streamFile) ReadAt([]byte, int64) (int, error) { return 0, unsupported("read", f.path) }

// Write appends p.
func (f *streamFile) Write(p []byte) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.clean = f.clean && len(p) == 0
	for done := 0; done < len(p); {
		n := min(writeFrame, len(p)-done)
		if _, err := f.w.Append(p[done : done+n]); err != nil {
			return done, err
		}
		done += n
		f.size += int64(n)
	}
	return len(p), nil
}

// WriteAt always fails, because sealed data cannot be modified in place.
func (f *streamFile) WriteAt([]byte, int64) (int, error) { return 0, unsupported("write at", f.path) }

// Preallocate reserves space for the given range plus the framing overhead.
func (f *streamFile) Preallocate(offset, length int64) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.w.file.Preallocate(offset, length+length/64+preambleSize)
}

// Stat returns file information whose size is the number of plaintext bytes written.
func (f *streamFile) Stat() (vfs.FileInfo, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	info, err := f.w.file.Stat()
	if err != nil {
		return nil, err
	}
	return sizedInfo{FileInfo: info, size: f.size}, nil
}

// Sync makes the written data and the file's metadata durable.
func (f *streamFile) Sync() error { return f.sync(true) }

// SyncData makes the written data durable.
func (f *streamFile) SyncData() error { return f.sync(false) }

// SyncTo makes all written data durable, regardless of the length given.
func (f *streamFile) SyncTo(int64) (bool, error) { return true, f.sync(false) }

// sync makes the written frames durable, and then appends an unsynced empty frame that records the
// sync. Once the empty frame reaches the disk, corruption of the last synced frame can no longer be
// mistaken for a torn tail. If metadata is true, the file's metadata is synced after its data.
func (f *streamFile) sync(metadata bool) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.clean {
		return f.w.err
	}
	err := f.w.Sync()
	if err == nil && metadata {
		if err = f.w.file.Sync(); err != nil {
			f.w.err = fmt.Errorf("sync %s: %w", f.w.path, err)
		}
	}
	if err == nil {
		_, err = f.w.Append(nil)
	}
	f.clean = err == nil
	return err
}

// Prefetch does nothing, because a file that is being written is already cached.
func (f *streamFile) Prefetch(int64, int64) error { return nil }

// Fd returns the descriptor of the inner file.
func (f *streamFile) Fd() uintptr {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.w.file.Fd()
}

// streamIndex presents a format 2 file as a sequence of bytes, caching one decrypted frame. It is
// not safe for concurrent use.
type streamIndex struct {
	r      *StreamReader
	starts []int64 // plaintext offset of each frame
	refs   []FrameRef
	size   int64
	cached int // index of the frame in body, or -1
	body   []byte
}

// openStreamFile verifies the whole stream and indexes its frames. If the stream is still being
// written, the returned file contains only the data written before the call.
func (s *FS) openStreamFile(sf sealedFile) (vfs.File, error) {
	r, err := openStream(s.inner, s.ring, sf.path, sf.place, sf.class, true)
	if errors.Is(err, ErrIncomplete) && sf.class == classWAL {
		// Pebble makes a log's name durable before its content.
		f, err := s.inner.Open(sf.path)
		if err != nil {
			return nil, err
		}
		x := &streamIndex{r: &StreamReader{path: sf.path}, cached: -1}
		return &readFile{inner: f, name: sf.path, src: x, physical: x.physical}, nil
	}
	if errors.Is(err, ErrIncomplete) {
		// Pebble references a stream only after the stream has been synced, so an incomplete stream
		// is either unused or corrupt.
		return nil, corruptAt(ErrCorrupt, sf.path, 0, "the stream was never started")
	}
	if err != nil {
		return nil, err
	}
	x := &streamIndex{r: r, cached: -1}
	for {
		payload, ref, err := r.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, errors.Join(err, r.Close())
		}
		x.starts = append(x.starts, x.size)
		x.refs = append(x.refs, ref)
		x.size += int64(len(payload))
	}
	return &readFile{inner: r.file, name: sf.path, src: x, size: x.size, physical: x.physical}, nil
}

// frameAt returns the index of the frame that holds the plaintext byte at off.
func (x *streamIndex) frameAt(off int64) int {
	return sort.Search(len(x.starts), func(i int) bool { return x.starts[i] > off }) - 1
}

func (x *streamIndex) physical(off int64) int64 {
	i := x.frameAt(off)
	if i < 0 {
		return 0
	}
	return x.refs[i].Offset
}

// ReadAt reads authenticated plaintext.
func (x *streamIndex) ReadAt(p []byte, off int64) (int, error) {
	if off < 0 {
		return 0, fmt.Errorf("read %s: negative offset", x.r.path)
	}
	done := 0
	for done < len(p) && off+int64(done) < x.size {
		i := x.frameAt(off + int64(done))
		if x.cached != i {
			body, err := x.r.ReadFrame(x.refs[i])
			if err != nil {
				return 0, err
			}
			x.cached, x.body = i, body
		}
		done += copy(p[done:], x.body[off+int64(done)-x.starts[i]:])
	}
	if done < len(p) {
		return done, io.EOF
	}
	return done, nil
}
