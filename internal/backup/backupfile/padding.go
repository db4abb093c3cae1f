package backupfile

import (
	"encoding/binary"
	"io"
)

// A full backup is streamed, so neither its name nor its header can state its size. Instead it is
// padded until its size leaves sizeRemainder when divided by the prime sizeModulus. A listing can then
// detect a truncated file without a key, unless the number of lost bytes is a multiple of that prime.
const (
	sizeModulus   = 4093
	sizeRemainder = 2731
)

// CheckSize returns ErrCorrupt if a complete file with this header cannot have the given size. The
// header must come from ReadInfo.
func (i Info) CheckSize(size int64) error {
	if i.padded && size%sizeModulus != sizeRemainder {
		return ErrCorrupt.WithHint("the file is truncated or has been extended: a complete backup cannot have %d bytes", size)
	}
	return nil
}

// ChecksSize reports whether CheckSize can detect truncation. Earlier releases did not pad backups.
func (i Info) ChecksSize() bool { return i.padded }

// padding returns a skippable zstd frame (RFC 8878) for a file that has head bytes before its first
// age chunk, and plain other bytes of plaintext.
func padding(head, plain int64) []byte {
	const ageChunk, ageTag, frameHeader, skippable = 64 << 10, 16, 8, 0x184d2a50
	n := plain + frameHeader
	for (head+n+(n+ageChunk-1)/ageChunk*ageTag)%sizeModulus != sizeRemainder {
		n++
	}
	frame := make([]byte, n-plain)
	binary.LittleEndian.PutUint32(frame, skippable)
	binary.LittleEndian.PutUint32(frame[4:], uint32(len(frame)-frameHeader))
	return frame
}

// countingWriter counts the bytes that pass through it.
type countingWriter struct {
	w io.Writer
	n int64
}

// Write implements io.Writer.
func (c *countingWriter) Write(p []byte) (int, error) {
	n, err := c.w.Write(p)
	c.n += int64(n)
	return n, err
}
