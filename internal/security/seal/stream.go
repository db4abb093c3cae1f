package seal

import (
	"bytes"
	"crypto/cipher"
	"encoding/binary"
	"hash/crc32"
	"math"

	"holdfast.dev/holdfast/internal/base/limits"
)

// A format 2 file consists of the preamble, frame 0 and the data frames. See
// docs/formats/sealed-stream.md.
//
//	frame  = len u32 ‖ crc u32 ‖ synced u48 ‖ check u16 ‖ body ‖ mark
//	body   = nonce ‖ ciphertext ‖ tag, len bytes in total
//	mark   = 4 to 11 bytes of 0x5a, padding the frame to a multiple of 8
//	crc    = crc32c seeded by the commitment, over len, synced, check and body
//	check  = a hash seeded by the commitment, over offset, len and synced
//	AAD    = number u64 ‖ offset u64 ‖ len u32 ‖ synced u64 ‖ tag of the previous frame
//
// The mark is nonzero, so its presence shows that the frame was written completely. The check field
// is verified before the body is read.
const (
	streamLabel = "holdfast.dev/sealed-stream@v1+AEAD_AES_256_GCM"

	frameHead  = 16
	markByte   = 0x5a
	minMark    = 4
	frameExtra = nonceSize + tagSize
	maxPayload = limits.SealedFrame
	maxOffset  = 1<<48 - 1

	frame0Version = 1
	frame0Copy    = 2 // version of a re-encrypted segment
	originSize    = 8 + 8 + tagSize
	frame0Fixed   = 1 + 8 + 8 + tagSize + 8 + 8 // version, previous segment, its end, its tag, keyring sequence, zeroed bytes

	sectorSize = 512
	// maxContext keeps the preamble and frame 0 within one sector, so that they are written
	// atomically.
	maxContext = 256
	// windowSize is the number of bytes read from a stream at once.
	windowSize = 256 << 10
)

// PrevSegment describes the end of a segment. It is stored in the first frame of the next segment.
type PrevSegment struct {
	Segment   uint64
	EndOffset int64    // file offset at which the next frame would have started
	LastTag   [16]byte // tag of the last frame
}

// FrameRef is a reference to a frame. Reading the frame authenticates it.
type FrameRef struct {
	Number  uint64
	Offset  int64    // file offset
	Length  uint32   // bytes of payload
	PrevTag [16]byte // tag of the previous frame
}

// streamKey encrypts and decrypts the frames of one segment. It is safe for concurrent use.
type streamKey struct {
	aead  cipher.AEAD
	seed  uint32
	table *crc32.Table
}

// newStreamKey derives the key for a segment and the commitment that is stored in its preamble.
func newStreamKey(inputKey, salt, context []byte) (*streamKey, []byte, error) {
	key, _, commitment, err := fileKeys(inputKey, streamLabel, salt, context, 0)
	if err != nil {
		return nil, nil, err
	}
	aead, err := randomNonceGCM(key)
	if err != nil {
		return nil, nil, err
	}
	return &streamKey{aead: aead, seed: binary.BigEndian.Uint32(commitment), table: castagnoli()}, commitment, nil
}

type frameAAD [8 + 8 + 4 + 8 + tagSize]byte

func (a *frameAAD) set(number uint64, offset int64, length uint32, synced int64, prev *[tagSize]byte) {
	binary.BigEndian.PutUint64(a[0:], number)
	binary.BigEndian.PutUint64(a[8:], uint64(offset))
	binary.BigEndian.PutUint32(a[16:], length)
	binary.BigEndian.PutUint64(a[20:], uint64(synced))
	copy(a[28:], prev[:])
}

// frameSize returns the physical size of a frame whose body has n bytes.
func frameSize(n int64) int64 { return (frameHead + n + minMark + 7) &^ 7 }

// validMark reports whether b is the mark that follows a body, possibly torn by a crash.
func validMark(b []byte) bool {
	for len(b) > 0 && b[0] == markByte {
		b = b[1:]
	}
	return allZero(b)
}

// check returns a short hash that validates a frame's length and synced offset before its body is
// read.
func (k *streamKey) check(offset int64, length uint32, synced int64) uint16 {
	const odd = 0x9e3779b97f4a7c15
	x := uint64(k.seed)
	for _, v := range [...]uint64{uint64(offset), uint64(length), uint64(synced)} {
		x = (x ^ v) * odd
		x ^= x >> 32
	}
	return uint16(x >> 48)
}

// sum returns the checksum of a frame's head and body.
func (k *streamKey) sum(frame []byte) uint32 {
	c := crc32.Update(k.seed, k.table, frame[:4])
	return crc32.Update(c, k.table, frame[8:])
}

// putHead writes the head of a frame whose body is already in place.
func (k *streamKey) putHead(frame []byte, offset int64, length uint32, synced int64) {
	binary.BigEndian.PutUint32(frame[0:], length)
	binary.BigEndian.PutUint64(frame[8:], uint64(synced)<<16|uint64(k.check(offset, length, synced)))
	binary.BigEndian.PutUint32(frame[4:], k.sum(frame[:frameHead+int(length)]))
}

// head parses a frame's head. ok is true if length and synced are valid for this offset.
func (k *streamKey) head(head []byte, offset int64) (length uint32, synced int64, ok bool) {
	length = binary.BigEndian.Uint32(head)
	word := binary.BigEndian.Uint64(head[8:])
	synced = int64(word >> 16)
	ok = length >= frameExtra && length <= maxPayload+frameExtra && k.check(offset, length, synced) == uint16(word)
	return length, synced, ok
}

// intact reports whether the checksum of the frame's head and body is correct for this segment.
func (k *streamKey) intact(frame []byte) bool {
	return k.sum(frame) == binary.BigEndian.Uint32(frame[4:])
}

// open decrypts an intact frame and appends its payload to dst.
func (k *streamKey) open(dst, frame []byte, ref *FrameRef) ([]byte, error) {
	var aad frameAAD
	length := uint32(len(frame) - frameHead)
	aad.set(ref.Number, ref.Offset, length, int64(binary.BigEndian.Uint64(frame[8:])>>16), &ref.PrevTag)
	return k.aead.Open(dst, nil, frame[frameHead:], aad[:])
}

// frame0 is the first frame of a segment. The frame describes the segment and records the end of
// the previous segment.
type frame0 struct {
	prev     PrevSegment
	sequence uint64  // keyring sequence number
	zeroed   int64   // length of the file that was zeroed on disk before the first frame was written
	origin   *origin // set if the segment is a re-encrypted copy
	context  []byte
}

// origin describes the segment that a re-encrypted copy has replaced. The copy has different tags,
// but the next segment still refers to the end of the original.
type origin struct {
	frames    uint64 // number of frames after frame 0
	endOffset int64
	lastTag   [tagSize]byte
}

func (f *frame0) encode() []byte {
	b := make([]byte, 0, frame0Fixed+len(f.context))
	b = append(b, frame0Version)
	b = binary.BigEndian.AppendUint64(b, f.prev.Segment)
	b = binary.BigEndian.AppendUint64(b, uint64(f.prev.EndOffset))
	b = append(b, f.prev.LastTag[:]...)
	b = binary.BigEndian.AppendUint64(b, f.sequence)
	b = binary.BigEndian.AppendUint64(b, uint64(f.zeroed))
	if o := f.origin; o != nil {
		b[0] = frame0Copy
		b = binary.BigEndian.AppendUint64(b, o.frames)
		b = binary.BigEndian.AppendUint64(b, uint64(o.endOffset))
		b = append(b, o.lastTag[:]...)
	}
	return append(b, f.context...)
}

func parseFrame0(b []byte) (f frame0, ok bool) {
	fixed := frame0Fixed
	if len(b) > 0 && b[0] == frame0Copy {
		fixed += originSize
	}
	if len(b) < fixed || len(b) > fixed+maxContext || b[0] != frame0Version && b[0] != frame0Copy {
		return f, false
	}
	if o := b[frame0Fixed:fixed]; len(o) > 0 {
		end := binary.BigEndian.Uint64(o[8:])
		if end > maxOffset {
			return f, false
		}
		f.origin = &origin{frames: binary.BigEndian.Uint64(o), endOffset: int64(end), lastTag: [tagSize]byte(o[16:])}
	}
	end, zeroed := binary.BigEndian.Uint64(b[9:]), binary.BigEndian.Uint64(b[41:])
	if end > maxOffset || zeroed > math.MaxInt64 {
		return f, false
	}
	f.prev = PrevSegment{Segment: binary.BigEndian.Uint64(b[1:]), EndOffset: int64(end), LastTag: [tagSize]byte(b[17:33])}
	f.sequence = binary.BigEndian.Uint64(b[33:])
	f.zeroed = int64(zeroed)
	f.context = bytes.Clone(b[fixed:])
	return f, true
}

// lostSector reports whether piece, which starts at offset, contains an all-zero sector. A crash
// leaves an all-zero sector when a write to a zeroed region does not reach the disk.
func lostSector(piece []byte, offset int64) bool {
	for len(piece) > 0 {
		n := min(sectorSize-offset%sectorSize, int64(len(piece)))
		if allZero(piece[:n]) {
			return true
		}
		piece = piece[n:]
		offset += n
	}
	return false
}

func allZero(b []byte) bool {
	for len(b) >= 8 {
		if binary.NativeEndian.Uint64(b) != 0 {
			return false
		}
		b = b[8:]
	}
	for _, c := range b {
		if c != 0 {
			return false
		}
	}
	return true
}
