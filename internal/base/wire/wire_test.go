package wire

import (
	"encoding/binary"
	"math"
	"slices"
	"testing"
)

// TestFields: what was appended is read again, to the last byte.
func TestFields(t *testing.T) {
	t.Parallel()
	b := []byte{7, 5}
	b = binary.BigEndian.AppendUint32(b, 1<<31)
	b = binary.BigEndian.AppendUint64(b, 1<<63)
	numbers := []uint64{0, 127, 128, 1 << 32, math.MaxUint64}
	for _, n := range numbers {
		b = binary.AppendUvarint(b, n)
	}
	b = binary.AppendVarint(b, math.MinInt64)
	b = append(b, 2, 'a', 'b', 0, 2, 1, 'x', 0)
	r := Reader{B: b}
	if r.Byte() != 7 || r.Flags(5) != 5 || r.Fixed32() != 1<<31 || r.Fixed64() != 1<<63 {
		t.Error("fixed sizes")
	}
	for _, n := range numbers {
		if got := r.Uvarint(); got != n {
			t.Errorf("%d, want %d", got, n)
		}
	}
	if r.Varint() != math.MinInt64 || r.Text() != "ab" || r.Bytes() != nil || !slices.Equal(r.Texts(), []string{"x", ""}) || !r.Done() {
		t.Errorf("%+v", r)
	}
}

// TestRefusals: what does not fit is zero, and nothing after it counts.
func TestRefusals(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		b    []byte
		read func(r *Reader) bool
	}{
		"no byte":              {nil, func(r *Reader) bool { return r.Byte() == 0 }},
		"a flag too many":      {[]byte{3, 1}, func(r *Reader) bool { return r.Flags(1) == 0 }},
		"short fixed 32":       {[]byte{1, 2, 3}, func(r *Reader) bool { return r.Fixed32() == 0 }},
		"short fixed 64":       {make([]byte, 7), func(r *Reader) bool { return r.Fixed64() == 0 }},
		"a number without end": {[]byte{0x80}, func(r *Reader) bool { return r.Uvarint() == 0 }},
		"a longer form":        {[]byte{0x81, 0}, func(r *Reader) bool { return r.Uvarint() == 0 }},
		"more than 64 bits":    {[]byte{255, 255, 255, 255, 255, 255, 255, 255, 255, 2}, func(r *Reader) bool { return r.Uvarint() == 0 }},
		"more than 32 bits":    {binary.AppendUvarint(nil, 1<<32), func(r *Reader) bool { return r.Uvarint32() == 0 }},
		"bytes that are gone":  {[]byte{2, 'a'}, func(r *Reader) bool { return r.Bytes() == nil }},
		"the largest length":   {binary.AppendUvarint(nil, math.MaxUint64), func(r *Reader) bool { return r.Text() == "" }},
		"more than can follow": {[]byte{3, 1, 1}, func(r *Reader) bool { return r.Count(1) == 0 }},
		"a text cut off":       {[]byte{2, 0, 9}, func(r *Reader) bool { return r.Texts() == nil }},
	} {
		r := Reader{B: test.b}
		if !test.read(&r) || !r.Bad || r.Done() || r.Byte() != 0 {
			t.Errorf("%s: %+v", name, r)
		}
	}
}
