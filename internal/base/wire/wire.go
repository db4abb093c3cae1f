// Package wire takes binary fields from the front of bytes that somebody else wrote: log entries, rows, frames, calls between members.
//
// Job: bounds and shortest forms, in one place. Not its job: what the fields mean, and limits of a format.
//
// Invariants: no input makes a Reader panic or allocate more than a small multiple of what it was given; after the first failure every
// field is zero and Bad stays set; a number has one form only, so that what is decoded and encoded again is the same bytes.
package wire

import "encoding/binary"

// Reader takes fields from the front of B.
type Reader struct {
	B   []byte
	Bad bool // something did not fit: nothing that was read counts
}

// Fail says that something does not fit.
func (r *Reader) Fail() { r.B, r.Bad = nil, true }

// Done reports whether everything fitted and nothing is left.
func (r *Reader) Done() bool { return !r.Bad && len(r.B) == 0 }

// Byte takes one byte.
func (r *Reader) Byte() byte {
	if len(r.B) == 0 {
		r.Fail()
		return 0
	}
	v := r.B[0]
	r.B = r.B[1:]
	return v
}

// Flags takes a byte that may have only the bits of mask set.
func (r *Reader) Flags(mask byte) byte {
	v := r.Byte()
	if v&^mask != 0 {
		r.Fail()
		return 0
	}
	return v
}

// Fixed32 takes a number of four bytes, the highest first.
func (r *Reader) Fixed32() uint32 {
	if len(r.B) < 4 {
		r.Fail()
		return 0
	}
	v := binary.BigEndian.Uint32(r.B)
	r.B = r.B[4:]
	return v
}

// Fixed64 takes a number of eight bytes, the highest first.
func (r *Reader) Fixed64() uint64 {
	if len(r.B) < 8 {
		r.Fail()
		return 0
	}
	v := binary.BigEndian.Uint64(r.B)
	r.B = r.B[8:]
	return v
}

// Uvarint takes a number as binary.AppendUvarint writes it.
func (r *Reader) Uvarint() uint64 {
	if len(r.B) > 0 && r.B[0] < 0x80 { // most are small
		v := uint64(r.B[0])
		r.B = r.B[1:]
		return v
	}
	v, n := binary.Uvarint(r.B)
	if n <= 0 || r.B[n-1] == 0 { // a last byte of zero: not the shortest form
		r.Fail()
		return 0
	}
	r.B = r.B[n:]
	return v
}

// Uvarint32 takes a number that fits into 32 bits.
func (r *Reader) Uvarint32() uint32 {
	v := r.Uvarint()
	if v > 1<<32-1 {
		r.Fail()
		return 0
	}
	return uint32(v)
}

// Varint takes a number as binary.AppendVarint writes it.
func (r *Reader) Varint() int64 {
	u := r.Uvarint()
	return int64(u>>1) ^ -int64(u&1)
}

// Count takes how many things follow, of which each has at least size bytes.
func (r *Reader) Count(size int) int {
	n := r.Uvarint()
	if n > uint64(len(r.B)/size) {
		r.Fail()
		return 0
	}
	return int(n)
}

// Take takes n bytes. They are those of the input.
func (r *Reader) Take(n uint64) []byte {
	if n > uint64(len(r.B)) {
		r.Fail()
		return nil
	}
	v := r.B[:n:n]
	r.B = r.B[n:]
	return v
}

// Bytes takes bytes behind their number, nil if there are none. They are those of the input.
func (r *Reader) Bytes() []byte {
	if v := r.Take(r.Uvarint()); len(v) > 0 {
		return v
	}
	return nil
}

// Text takes a string behind its length.
func (r *Reader) Text() string { return string(r.Take(r.Uvarint())) }

// Texts takes a list of strings behind their number.
func (r *Reader) Texts() []string {
	n := r.Count(1)
	if n == 0 {
		return nil
	}
	list := make([]string, 0, min(n, 64)) // a string takes one byte at the least but 16 in memory
	for range n {
		text := r.Text()
		if r.Bad {
			return nil
		}
		list = append(list, text)
	}
	return list
}
