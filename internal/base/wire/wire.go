// Package wire decodes binary fields from untrusted input, such as log entries, rows, frames and
// calls between members. It also encodes the fields that several formats share.
//
// It centralizes bounds checks and the enforcement of canonical encodings. The meaning of fields
// and format-specific limits are left to the caller.
//
// No input can make a Reader panic or allocate more than a small multiple of the input size. After
// the first failure, Bad stays set and every read returns a zero value. Each number has exactly one
// valid encoding, so decoding and re-encoding yields the same bytes.
package wire

import "encoding/binary"

// Reader consumes fields from the front of B.
type Reader struct {
	B   []byte
	Bad bool // the input is malformed, so all decoded values must be discarded
}

// Fail marks the input as malformed.
func (r *Reader) Fail() { r.B, r.Bad = nil, true }

// Done reports whether the input was well-formed and has been fully consumed.
func (r *Reader) Done() bool { return !r.Bad && len(r.B) == 0 }

// Byte reads one byte.
func (r *Reader) Byte() byte {
	if len(r.B) == 0 {
		r.Fail()
		return 0
	}
	v := r.B[0]
	r.B = r.B[1:]
	return v
}

// Flags reads a byte in which only the bits in mask may be set.
func (r *Reader) Flags(mask byte) byte {
	v := r.Byte()
	if v&^mask != 0 {
		r.Fail()
		return 0
	}
	return v
}

// Fixed32 reads a big-endian 32-bit integer.
func (r *Reader) Fixed32() uint32 {
	if len(r.B) < 4 {
		r.Fail()
		return 0
	}
	v := binary.BigEndian.Uint32(r.B)
	r.B = r.B[4:]
	return v
}

// Fixed64 reads a big-endian 64-bit integer.
func (r *Reader) Fixed64() uint64 {
	if len(r.B) < 8 {
		r.Fail()
		return 0
	}
	v := binary.BigEndian.Uint64(r.B)
	r.B = r.B[8:]
	return v
}

// Uvarint reads an integer encoded by binary.AppendUvarint.
func (r *Reader) Uvarint() uint64 {
	if len(r.B) > 0 && r.B[0] < 0x80 { // fast path for small values
		v := uint64(r.B[0])
		r.B = r.B[1:]
		return v
	}
	v, n := binary.Uvarint(r.B)
	if n <= 0 || r.B[n-1] == 0 { // a trailing zero byte is not the shortest encoding
		r.Fail()
		return 0
	}
	r.B = r.B[n:]
	return v
}

// Uvarint32 reads a uvarint that must fit in 32 bits.
func (r *Reader) Uvarint32() uint32 {
	v := r.Uvarint()
	if v > 1<<32-1 {
		r.Fail()
		return 0
	}
	return uint32(v)
}

// Varint reads an integer encoded by binary.AppendVarint.
func (r *Reader) Varint() int64 {
	u := r.Uvarint()
	return int64(u>>1) ^ -int64(u&1)
}

// Count reads an element count. It fails unless the remaining input can hold that many elements of
// at least size bytes each.
func (r *Reader) Count(size int) int {
	n := r.Uvarint()
	if n > uint64(len(r.B)/size) {
		r.Fail()
		return 0
	}
	return int(n)
}

// Take reads n bytes. The result aliases the input.
func (r *Reader) Take(n uint64) []byte {
	if n > uint64(len(r.B)) {
		r.Fail()
		return nil
	}
	v := r.B[:n:n]
	r.B = r.B[n:]
	return v
}

// Bytes reads a length-prefixed byte slice, which aliases the input. It returns nil if the length
// is zero.
func (r *Reader) Bytes() []byte {
	if v := r.Take(r.Uvarint()); len(v) > 0 {
		return v
	}
	return nil
}

// Text reads a length-prefixed string.
func (r *Reader) Text() string { return string(r.Take(r.Uvarint())) }

// Texts reads a count followed by that many strings.
func (r *Reader) Texts() []string {
	n := r.Count(1)
	if n == 0 {
		return nil
	}
	list := make([]string, 0, min(n, 64)) // a string can be one byte in the input but takes 16 bytes in memory
	for range n {
		text := r.Text()
		if r.Bad {
			return nil
		}
		list = append(list, text)
	}
	return list
}

// AppendBytes appends v with its length, for Reader.Bytes or Reader.Text.
func AppendBytes[T string | []byte](b []byte, v T) []byte {
	return append(binary.AppendUvarint(b, uint64(len(v))), v...)
}

// AppendTexts appends a list for Reader.Texts.
func AppendTexts(b []byte, list []string) []byte {
	b = binary.AppendUvarint(b, uint64(len(list)))
	for _, s := range list {
		b = AppendBytes(b, s)
	}
	return b
}

// Flag returns bit if on is set, and otherwise 0.
func Flag(on bool, bit byte) byte {
	if on {
		return bit
	}
	return 0
}
