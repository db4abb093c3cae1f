package seal

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// StreamReader reads one segment. Next, End and Close must be called from a single goroutine.
// ReadFrame may be called from any goroutine until Close.
type StreamReader struct {
	file    vfs.File
	path    string
	key     *streamKey
	segment uint64
	first   frame0
	size    int64 // file size when it was opened
	newest  bool
	end     *PrevSegment // end of this segment, as recorded in the next segment

	number uint64 // number of the next frame
	offset int64
	tag    [tagSize]byte
	done   bool
	err    error

	window []byte // file contents starting at winOff
	winOff int64
}

// OpenStream opens a segment and checks its header and first frame. newest indicates that no later
// segment exists. The newest segment may end in a torn write after a crash, and Next stops at the
// start of the torn write. Use OpenChain to read several segments, because in an older segment a
// torn tail can be distinguished from corruption only by consulting the next segment.
func OpenStream(fs vfs.FS, ring *Keyring, path string, newest bool) (*StreamReader, error) {
	place, err := ring.place(path)
	if err != nil {
		return nil, err
	}
	return openStream(fs, ring, path, place, classLog, newest)
}

func openStream(fs vfs.FS, ring *Keyring, path, place string, c class, newest bool) (*StreamReader, error) {
	f, err := fs.Open(path, vfs.SequentialReadsOption)
	if err != nil {
		return nil, err
	}
	r, err := newStreamReader(ring, f, path, place, c)
	if err == nil {
		r.newest = newest
		return r, nil
	}
	if newest && (errors.Is(err, ErrCorrupt) || errors.Is(err, ErrTampered)) {
		never, readErr := neverStarted(f)
		if readErr != nil {
			err = readErr
		} else if never {
			err = fmt.Errorf("%s: %w", path, ErrIncomplete)
		}
	}
	return nil, errors.Join(err, f.Close())
}

func newStreamReader(ring *Keyring, f vfs.File, path, place string, c class) (*StreamReader, error) {
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	h, preamble, classKey, err := openPreamble(ring, f, path, formatStream)
	if err != nil {
		return nil, err
	}
	if h.class != c {
		return nil, corruptAt(ErrTampered, path, 9, "the file has class %s, but class %s is expected", h.class.label(), c.label())
	}
	key, commitment, err := newStreamKey(classKey, preamble[headerSize:headerSize+saltSize], sealContext(preamble, place))
	if err != nil {
		return nil, err
	}
	if err := checkCommitment(path, commitment, preamble[headerSize+saltSize:]); err != nil {
		return nil, err
	}
	r := &StreamReader{file: f, path: path, key: key, segment: h.number, size: info.Size(), offset: preambleSize}
	payload, _, err := r.Next()
	if errors.Is(err, io.EOF) {
		return nil, corruptAt(ErrCorrupt, path, preambleSize, "the first frame is missing")
	}
	if err != nil {
		return nil, err
	}
	var ok bool
	if r.first, ok = parseFrame0(payload); !ok {
		return nil, corruptAt(ErrCorrupt, path, preambleSize, "the format of the first frame is not supported by this version")
	}
	r.window = nil // release the buffer; many segments may stay open just for ReadFrame
	return r, ring.checkSequence(path, r.first.sequence)
}

// neverStarted reports whether the file contains only zeros after the first frame's position.
// CreateStream makes the first frame durable before any other frame is written, so a segment
// without a first frame has never contained data.
func neverStarted(f vfs.File) (bool, error) {
	var start [preambleSize + frameHead]byte
	n, err := f.ReadAt(start[:], 0)
	if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
		return false, err
	}
	at := int64(len(start))
	if n == len(start) {
		seed := streamKey{seed: binary.BigEndian.Uint32(start[headerSize+saltSize:])}
		if length, _, ok := seed.head(start[preambleSize:], preambleSize); ok && length <= frameExtra+frame0Fixed+maxContext {
			at = preambleSize + frameSize(int64(length))
		}
	}
	return blankFrom(f, at)
}

// blankFrom reports whether f contains only zeros from offset at to its end.
func blankFrom(f vfs.File, at int64) (bool, error) {
	buf := make([]byte, 64<<10)
	for {
		n, err := f.ReadAt(buf, at)
		if !allZero(buf[:n]) {
			return false, nil
		}
		if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			return true, nil
		}
		if err != nil {
			return false, err
		}
		at += int64(n)
	}
}

// Segment returns the segment's number.
func (r *StreamReader) Segment() uint64 { return r.segment }

// Prev returns the end of the previous segment, as recorded in this segment.
func (r *StreamReader) Prev() PrevSegment { return r.first.prev }

// Context returns a copy of StreamOptions.Context.
func (r *StreamReader) Context() []byte { return bytes.Clone(r.first.context) }

// peek returns n bytes of the file starting at off, or fewer at the end of the file.
func (r *StreamReader) peek(off, n int64) ([]byte, error) {
	if n = min(n, r.size-off); n <= 0 {
		return nil, nil
	}
	if off >= r.winOff && off+n <= r.winOff+int64(len(r.window)) {
		return r.window[off-r.winOff:][:n], nil
	}
	want := min(max(n, windowSize), r.size-off)
	if int64(cap(r.window)) < want {
		r.window = make([]byte, want)
	}
	r.winOff, r.window = off, r.window[:want]
	got, err := r.file.ReadAt(r.window, off)
	r.window = r.window[:got]
	if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
		return nil, fmt.Errorf("read %s: %w", r.path, err)
	}
	return r.window[:min(n, int64(got))], nil
}

// Next returns the next frame's payload, which the caller owns, and its location. Next returns
// io.EOF at the logical end of the segment. The logical end is the end recorded in the next
// segment, the end of the written data, or the start of a torn write in the newest segment. After
// ErrCorrupt or ErrTampered, the reader is unusable.
func (r *StreamReader) Next() ([]byte, FrameRef, error) {
	if r.err != nil {
		return nil, FrameRef{}, r.err
	}
	if r.done {
		return nil, FrameRef{}, io.EOF
	}
	payload, ref, err := r.next()
	switch {
	case errors.Is(err, io.EOF):
		r.done, r.window = true, nil
	case err != nil:
		r.err = err
	}
	return payload, ref, err
}

// position returns the reader's position in the form that the next segment uses. For a re-encrypted
// copy, it is meaningful only at the end.
func (r *StreamReader) position() PrevSegment {
	if o := r.first.origin; o != nil {
		return PrevSegment{Segment: r.segment, EndOffset: o.endOffset, LastTag: o.lastTag}
	}
	return PrevSegment{Segment: r.segment, EndOffset: r.offset, LastTag: r.tag}
}

func (r *StreamReader) next() ([]byte, FrameRef, error) {
	if o := r.first.origin; o != nil && r.number > o.frames || o == nil && r.end != nil && r.offset >= r.end.EndOffset {
		if at := r.position(); r.end != nil && (at.EndOffset != r.end.EndOffset || at.LastTag != r.end.LastTag) {
			return nil, FrameRef{}, corruptAt(ErrTampered, r.path, r.offset, "segment %d does not end at the position recorded in segment %d", r.segment, r.segment+1)
		}
		return nil, FrameRef{}, io.EOF
	}
	head, err := r.peek(r.offset, frameHead+nonceSize)
	if err != nil {
		return nil, FrameRef{}, err
	}
	if len(head) < frameHead {
		return nil, FrameRef{}, r.tail(head, true)
	}
	length, _, ok := r.key.head(head, r.offset)
	if !ok {
		// A sequential write that stopped inside the head leaves the nonce zero.
		return nil, FrameRef{}, r.tail(head, allZero(head[frameHead:]))
	}
	full := frameSize(int64(length))
	frame, err := r.peek(r.offset, full)
	if err != nil {
		return nil, FrameRef{}, err
	}
	body := frameHead + int(length)
	if len(frame) < body || !r.key.intact(frame[:body]) {
		return nil, FrameRef{}, r.tail(frame, int64(len(frame)) < full || allZero(frame[body:]))
	}
	if !validMark(frame[body:]) {
		if err := r.mark(r.offset+full, body); err != nil {
			return nil, FrameRef{}, err
		}
		if frame, err = r.peek(r.offset, full); err != nil {
			return nil, FrameRef{}, err
		}
	}
	ref := FrameRef{Number: r.number, Offset: r.offset, Length: length - frameExtra, PrevTag: r.tag}
	payload, err := r.key.open(make([]byte, 0, ref.Length), frame[:body], &ref)
	if err != nil {
		return nil, FrameRef{}, corruptAt(ErrTampered, r.path, r.offset, "frame %d failed authentication", r.number)
	}
	r.number++
	r.offset += full
	copy(r.tag[:], frame[body-tagSize:])
	return payload, ref, nil
}

// mark handles a complete frame that is not followed by a valid mark. The frame is accepted if the
// region was not zero-filled and no later frame records the frame as synced. Under these
// conditions, the invalid mark is stale disk data. Otherwise the file is corrupt.
func (r *StreamReader) mark(end int64, body int) error {
	later, _, err := r.attestedLater()
	if err != nil {
		return err
	}
	if later >= 0 || r.end != nil || r.first.origin != nil || end <= r.first.zeroed {
		return corruptAt(ErrCorrupt, r.path, r.offset+int64(body), "invalid mark after frame %d", r.number)
	}
	return nil
}

// tail decides whether a frame with a bad checksum is a torn tail or corruption. It returns io.EOF
// for a torn tail and an error for corruption. piece is the part of the frame that could be read,
// and short means that the end of the frame is missing.
//
// In a zeroed region, a crash leaves zeros in the sectors that were not written. A frame that is
// not truncated and contains no all-zero sector was therefore written completely and corrupted
// later.
func (r *StreamReader) tail(piece []byte, short bool) error {
	corrupt := func(why string) error {
		return corruptAt(ErrCorrupt, r.path, r.offset, "frame %d fails its checksum %s", r.number, why)
	}
	if r.end != nil {
		return corrupt("before the end recorded in the next segment")
	}
	if r.first.origin != nil {
		return corrupt("in a re-encrypted segment, which was complete when it was written")
	}
	if !short && r.offset+int64(len(piece)) <= r.first.zeroed && !lostSector(piece, r.offset) {
		return corrupt("although it was written in full")
	}
	later, blank, err := r.attestedLater()
	switch {
	case err != nil:
		return err
	case later >= 0:
		return corrupt(fmt.Sprintf("although the frame at byte %d records it as synced", later))
	case !r.newest && !blank && r.number > 0:
		return corrupt("and this is not the newest segment")
	}
	return io.EOF
}

// attestedLater searches beyond the bad frame at r.offset for an intact frame that records the bad
// frame as synced. The results are the offset of the intact frame, or -1, and whether the rest of
// the file is blank. If the search exceeds its work limit, the bad frame is treated as corrupt.
func (r *StreamReader) attestedLater() (at int64, blank bool, err error) {
	blank = true
	budget := 64*(r.size-r.offset) + 1<<30 // maximum number of bytes to checksum
	for at = r.offset; at+frameHead <= r.size; {
		span, err := r.peek(at, min(windowSize, r.size-at))
		if err != nil {
			return -1, false, err
		}
		if len(span) < frameHead {
			break
		}
		step := int64(len(span)) // covers the heads that start in span
		if step > frameHead {
			step = (step - frameHead + 8) &^ 7
		}
		if allZero(span) {
			at += max(step, 8)
			continue
		}
		blank = false
		base := at
		for i := int64(0); i < step && i+frameHead <= int64(len(span)); i += 8 {
			at = base + i
			length, synced, ok := r.key.head(span[i:i+frameHead], at)
			if !ok || synced <= r.offset || at+frameHead+int64(length) > r.size {
				continue
			}
			if budget -= int64(length); budget < 0 {
				return at, false, nil
			}
			frame, err := r.peek(at, frameHead+int64(length))
			if err != nil {
				return -1, false, err
			}
			if int64(len(frame)) == frameHead+int64(length) && r.key.intact(frame) {
				return at, false, nil
			}
			if span, err = r.peek(base, int64(len(span))); err != nil {
				return -1, false, err
			}
		}
		at = base + max(step, 8)
	}
	if rest, err := r.peek(at, r.size-at); err != nil || !allZero(rest) {
		return -1, false, err
	}
	return -1, blank, nil
}

// EndAt sets the expected end of the stream. Next returns io.EOF at the expected end, or
// ErrTampered if the actual end does not match. EndAt allows the durable part of a segment to be
// read while the segment is being written. Calling EndAt again with a later end lets Next continue.
func (r *StreamReader) EndAt(end PrevSegment) error {
	if end.Segment != r.segment {
		return fmt.Errorf("read %s: the specified end position belongs to segment %d, not to segment %d", r.path, end.Segment, r.segment)
	}
	info, err := r.file.Stat()
	if err != nil {
		return err
	}
	r.end, r.size, r.done, r.window = &end, info.Size(), false, nil
	return nil
}

// End reads any remaining frames and returns the logical end of the segment.
func (r *StreamReader) End() (PrevSegment, error) {
	for {
		_, _, err := r.Next()
		if errors.Is(err, io.EOF) {
			return r.position(), nil
		}
		if err != nil {
			return PrevSegment{}, err
		}
	}
}

// MakeDurable makes the stream durable up to its End. MakeDurable must be called before the end
// position is recorded in a new segment.
func (r *StreamReader) MakeDurable(fs vfs.FS) error {
	if !r.done || r.err != nil {
		return fmt.Errorf("cannot sync %s: the stream has not been read to the end", r.path)
	}
	return rewrite(fs, r.path, r.offset)
}

// Rewrite ensures that a file written by a previous process is durable. The file's contents may
// exist only in the page cache. After a failed sync, the kernel marks the pages as clean, so
// another sync would succeed without writing anything. Rewrite therefore writes the same bytes
// again before syncing.
func Rewrite(fs vfs.FS, path string) error {
	info, err := fs.Stat(path)
	if err != nil {
		return err
	}
	return rewrite(fs, path, info.Size())
}

// rewrite is like Rewrite, but covers only the first size bytes.
func rewrite(fs vfs.FS, path string, size int64) (err error) {
	f, err := fs.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	buf := make([]byte, min(size, windowSize))
	for at := int64(0); at < size; {
		piece := buf[:min(int64(len(buf)), size-at)]
		if _, err := f.ReadAt(piece, at); err != nil {
			return fmt.Errorf("read %s: %w", path, err)
		}
		if _, err := f.WriteAt(piece, at); err != nil {
			return fmt.Errorf("rewrite %s: %w", path, err)
		}
		at += int64(len(piece))
	}
	if err := f.Sync(); err != nil {
		return fmt.Errorf("sync %s: %w", path, err)
	}
	return nil
}

// ReadFrame returns the payload of the frame at ref.
func (r *StreamReader) ReadFrame(ref FrameRef) ([]byte, error) {
	return readFrame(r.file, r.path, r.key, ref)
}

func readFrame(src io.ReaderAt, path string, key *streamKey, ref FrameRef) ([]byte, error) {
	if ref.Offset < preambleSize || ref.Length > maxPayload {
		return nil, corruptAt(ErrCorrupt, path, ref.Offset, "invalid frame reference")
	}
	frame := make([]byte, frameHead+frameExtra+int(ref.Length))
	n, err := src.ReadAt(frame, ref.Offset)
	if n < len(frame) {
		if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
			return nil, fmt.Errorf("read %s: %w", path, err)
		}
		return nil, corruptAt(ErrCorrupt, path, ref.Offset+int64(n), "frame %d is truncated", ref.Number)
	}
	length, _, ok := key.head(frame, ref.Offset)
	if !ok || !key.intact(frame[:min(len(frame), frameHead+int(length))]) {
		return nil, corruptAt(ErrCorrupt, path, ref.Offset, "checksum mismatch in frame %d", ref.Number)
	}
	if length != ref.Length+frameExtra {
		return nil, corruptAt(ErrTampered, path, ref.Offset, "frame %d has an unexpected length", ref.Number)
	}
	payload, err := key.open(make([]byte, 0, ref.Length), frame, &ref)
	if err != nil {
		return nil, corruptAt(ErrTampered, path, ref.Offset, "frame %d failed authentication", ref.Number)
	}
	return payload, nil
}

// Close closes the file.
func (r *StreamReader) Close() error { return r.file.Close() }
