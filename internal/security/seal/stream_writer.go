package seal

import (
	"errors"
	"fmt"
	"math"
	"os"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// StreamOptions describes a new segment.
type StreamOptions struct {
	Segment     uint64      // segment number
	Prev        PrevSegment // end of the previous segment; zero for the first segment
	Context     []byte      // authenticated caller data of at most 256 bytes
	Preallocate int64       // bytes to zero in advance, so that Sync needs no metadata update
	Prepared    string      // file from PrepareStream or ReserveStream, which is renamed and used instead of a new file

	origin *origin
}

// StreamWriter appends frames to one segment. Except for ReadFrame, it is not safe for concurrent
// use. After a failed write or sync, the state on disk is unknown, so every later call returns the
// same error.
type StreamWriter struct {
	ring    *Keyring
	file    vfs.File
	path    string
	place   string
	write   func(frame []byte, offset int64) error
	key     *streamKey
	segment uint64
	number  uint64        // number of the next frame
	offset  int64         // offset of the next frame
	synced  int64         // offset up to which the file is durable
	tag     [tagSize]byte // tag of the last frame
	next    [tagSize]byte // tag of the frame most recently built by seal
	buf     []byte
	aad     frameAAD
	err     error
	release func() // see Keyring.beginWriting
	gen     uint32
	closed  bool
}

// keepBuffer is the largest frame buffer that a writer keeps between appends.
const keepBuffer = 4 << 20

// CreateStream starts a segment in a new file at path, which must be under the keyring's directory.
// When CreateStream returns, the header, the first frame, the preallocated zeros and the directory
// entry are durable. If a crash interrupts CreateStream, either the file does not exist or
// OpenStream returns ErrIncomplete.
func CreateStream(fs vfs.FS, ring *Keyring, path string, o StreamOptions) (*StreamWriter, error) {
	place, err := ring.place(path)
	if err != nil {
		return nil, err
	}
	if _, err := fs.Stat(path); err == nil {
		return nil, fmt.Errorf("create %s: %w", path, os.ErrExist)
	} else if !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	zeroed := o.Preallocate
	if o.Prepared != "" {
		info, err := fs.Stat(o.Prepared)
		if err != nil {
			return nil, err
		}
		zeroed = info.Size()
		if err := fs.Rename(o.Prepared, path); err != nil {
			return nil, err
		}
	}
	f, err := fs.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return nil, err
	}
	if o.Prepared == "" {
		if err := fillZero(f, 0, o.Preallocate); err != nil {
			return nil, errors.Join(err, f.Close())
		}
	}
	w, err := newStreamWriter(ring, f, path, place, classLog, o, zeroed)
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	w.write = func(frame []byte, offset int64) error { _, err := f.WriteAt(frame, offset); return err }
	if err := w.start(o, zeroed); err != nil {
		return nil, errors.Join(err, w.Close())
	}
	if err := errors.Join(f.Sync(), SyncDir(fs, fs.PathDir(path))); err != nil {
		return nil, errors.Join(err, w.Close())
	}
	w.synced = w.offset
	return w, nil
}

// PrepareStream creates a durable, zero-filled file of the given size for use as
// StreamOptions.Prepared, replacing any existing file. PrepareStream may be called from another
// goroutine while the previous segment is still being written.
func PrepareStream(fs vfs.FS, path string, size int64) error {
	return createSynced(fs, path, func(f vfs.File) error {
		var at int64
		for ; at+fillSyncSize < size; at += fillSyncSize {
			if err := fillZero(f, at, at+fillSyncSize); err != nil {
				return err
			}
			if err := f.SyncData(); err != nil {
				return err
			}
		}
		return fillZero(f, at, size)
	})
}

// ReserveStream is like PrepareStream, but lets the file system allocate space that reads as zeros
// instead of writing the zeros. The first sync of each block must then also update the file's
// metadata, so ReserveStream is cheaper only for a segment with large frames.
func ReserveStream(fs vfs.FS, path string, size int64) error {
	return createSynced(fs, path, func(f vfs.File) error {
		if f.Preallocate(0, size) != nil { // not every file system supports it
			return fillZero(f, 0, size)
		}
		_, err := f.WriteAt([]byte{0}, size-1) // Preallocate does not change the size of the file
		return err
	})
}

func createSynced(fs vfs.FS, path string, fill func(vfs.File) error) error {
	f, err := fs.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	if err = fill(f); err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// fillSize is the size of the writes that zero a file, which is one page. Linux may cache a larger
// write as a single large folio. Writing a frame into a 1 MB folio later takes the kernel twice as
// long, and is accounted as 1 MB of writes by this process.
const fillSize = 4 << 10

// fillSyncSize is the amount of zeros that PrepareStream sends to the disk at a time. A sync of the
// current segment has to wait for these writes.
const fillSyncSize = 512 << 10

func fillZero(f vfs.File, from, to int64) error {
	zeros := make([]byte, fillSize)
	for at := from; at < to; at += fillSize {
		clear(zeros) // a write may modify its argument
		if _, err := f.WriteAt(zeros[:min(to-at, fillSize)], at); err != nil {
			return err
		}
	}
	return nil
}

// newStreamWriter derives the keys of a new segment. The caller sets write and calls start.
func newStreamWriter(ring *Keyring, f vfs.File, path, place string, c class, o StreamOptions, zeroed int64) (*StreamWriter, error) {
	if len(o.Context) > maxContext || zeroed < 0 || o.Prev.EndOffset < 0 || o.Prev.EndOffset > maxOffset {
		return nil, fmt.Errorf("create %s: invalid stream options (%d bytes of context, %d bytes preallocated)", path, len(o.Context), zeroed)
	}
	h, release := ring.beginWriting(place, formatStream, c, o.Segment)
	w := &StreamWriter{ring: ring, file: f, path: path, place: place, segment: o.Segment, release: release, gen: h.generation}
	classKey, err := ring.classKey(path, h)
	if err != nil {
		release()
		return nil, err
	}
	preamble := h.encode()
	salt := freshSalt()
	key, commitment, err := newStreamKey(classKey, salt[:], sealContext(preamble, place))
	if err != nil {
		release()
		return nil, err
	}
	w.key = key
	w.buf = append(append(append(w.buf, preamble...), salt[:]...), commitment...)
	return w, nil
}

// start writes the preamble and frame 0 in a single write.
func (w *StreamWriter) start(o StreamOptions, zeroed int64) error {
	first := frame0{prev: o.Prev, sequence: w.ring.sequence(), zeroed: zeroed, origin: o.origin, context: o.Context}
	preamble := w.buf[:preambleSize:preambleSize]
	w.buf = nil
	w.offset = preambleSize
	frame, _, err := w.seal(first.encode())
	if err != nil {
		return err
	}
	if err := w.write(append(preamble, frame...), 0); err != nil {
		w.err = fmt.Errorf("write %s: %w", w.path, err)
		return w.err
	}
	w.advance(len(frame))
	return nil
}

// seal builds the next frame in w.buf.
func (w *StreamWriter) seal(payload []byte) (frame []byte, ref FrameRef, err error) {
	length := len(payload) + frameExtra
	size := frameSize(int64(length))
	if len(payload) > maxPayload || w.offset > maxOffset-size || w.number == math.MaxUint32 {
		return nil, ref, fmt.Errorf("append %d bytes to %s: the frame or segment size limit would be exceeded", len(payload), w.path)
	}
	if int64(cap(w.buf)) < size {
		w.buf = make([]byte, size, max(size, int64(2*cap(w.buf)), 4<<10))
	}
	ref = FrameRef{Number: w.number, Offset: w.offset, Length: uint32(len(payload)), PrevTag: w.tag}
	w.aad.set(w.number, w.offset, uint32(length), w.synced, &w.tag)
	frame = w.buf[:size]
	w.key.aead.Seal(frame[frameHead:frameHead], nil, payload, w.aad[:])
	for i := frameHead + length; i < len(frame); i++ {
		frame[i] = markByte
	}
	w.key.putHead(frame, w.offset, uint32(length), w.synced)
	w.next = [tagSize]byte(frame[frameHead+length-tagSize:]) // copied now, because Write may modify frame
	return frame, ref, nil
}

// advance moves the writer past the frame of size bytes that seal built.
func (w *StreamWriter) advance(size int) {
	w.number++
	w.offset += int64(size)
	w.tag = w.next
}

// Append writes payload as one frame. The frame can be read with ReadFrame immediately and is
// durable after the next Sync. The caller may reuse payload.
func (w *StreamWriter) Append(payload []byte) (FrameRef, error) {
	if w.err != nil {
		return FrameRef{}, w.err
	}
	frame, ref, err := w.seal(payload)
	if err != nil {
		return FrameRef{}, err // nothing was written, so the stream is still usable
	}
	if err := w.write(frame, w.offset); err != nil {
		w.err = fmt.Errorf("append to %s: %w", w.path, err)
		return FrameRef{}, w.err
	}
	w.advance(len(frame))
	if cap(w.buf) > keepBuffer {
		w.buf = nil
	}
	return ref, nil
}

// Sync makes every appended frame durable.
func (w *StreamWriter) Sync() error {
	if w.err != nil {
		return w.err
	}
	if w.synced == w.offset {
		return nil
	}
	if err := w.file.SyncData(); err != nil {
		w.err = fmt.Errorf("sync %s: %w", w.path, err)
		return w.err
	}
	w.synced = w.offset
	return nil
}

// End returns the current end of the stream, for use as the next segment's Prev.
func (w *StreamWriter) End() PrevSegment {
	return PrevSegment{Segment: w.segment, EndOffset: w.offset, LastTag: w.tag}
}

// Outdated reports whether the data keys were rotated after the segment was started. The caller must
// then start the next segment soon, because the rotation cannot finish until this one is complete.
// Outdated may be called from any goroutine.
func (w *StreamWriter) Outdated() bool { return w.gen != w.ring.Generation() }

// Size returns the number of file bytes in use, excluding preallocated space.
func (w *StreamWriter) Size() int64 { return w.offset }

// ReadFrame returns the payload of a previously appended frame. It may be called from any goroutine
// until Close.
func (w *StreamWriter) ReadFrame(ref FrameRef) ([]byte, error) {
	return readFrame(w.file, w.path, w.key, ref)
}

// Finish marks the segment as complete, so that Scrub and Reencrypt no longer skip it. Frames
// remain readable. Finish does not sync.
func (w *StreamWriter) Finish() {
	w.release()
	if w.err == nil {
		w.buf = nil
		w.err = fmt.Errorf("%s: %w", w.path, os.ErrClosed)
	}
}

// Close closes the file without syncing it. Frames that were not synced may be lost in a crash.
func (w *StreamWriter) Close() error {
	if w.closed {
		return nil
	}
	w.closed = true
	w.Finish()
	return w.file.Close()
}
