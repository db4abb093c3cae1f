package consulfile

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"math"
)

// Consul writes the old MessagePack format, in which strings and byte slices share the "raw" type.
// The reader also accepts the newer format.

func appendMap(b []byte, n int) []byte {
	if n < 16 {
		return append(b, 0x80|byte(n))
	}
	if n <= math.MaxUint16 {
		return binary.BigEndian.AppendUint16(append(b, 0xde), uint16(n))
	}
	return binary.BigEndian.AppendUint32(append(b, 0xdf), uint32(n))
}

func appendList(b []byte, n int) []byte {
	if n < 16 {
		return append(b, 0x90|byte(n))
	}
	if n <= math.MaxUint16 {
		return binary.BigEndian.AppendUint16(append(b, 0xdc), uint16(n))
	}
	return binary.BigEndian.AppendUint32(append(b, 0xdd), uint32(n))
}

func appendRaw[T string | []byte](b []byte, s T) []byte {
	switch n := len(s); {
	case n < 32:
		b = append(b, 0xa0|byte(n))
	case n <= math.MaxUint16:
		b = binary.BigEndian.AppendUint16(append(b, 0xda), uint16(n))
	default:
		b = binary.BigEndian.AppendUint32(append(b, 0xdb), uint32(n))
	}
	return append(b, s...)
}

func appendUint(b []byte, v uint64) []byte {
	if v < 0x80 {
		return append(b, byte(v))
	}
	return binary.BigEndian.AppendUint64(append(b, 0xcf), v)
}

func appendInt(b []byte, v int64) []byte {
	if v >= 0 {
		return appendUint(b, uint64(v))
	}
	return binary.BigEndian.AppendUint64(append(b, 0xd3), uint64(v))
}

func appendBool(b []byte, v bool) []byte {
	if v {
		return append(b, 0xc3)
	}
	return append(b, 0xc2)
}

// Limits for a single record.
const (
	maxRecord   = 32 << 20 // memory, in bytes
	elementSize = 64       // approximate memory per array or map element
	maxDepth    = 32
)

var (
	errValue = errors.New("malformed value")
	errHuge  = errors.New("record too large")
)

// reader decodes MessagePack values. left is the remaining memory budget for the current record.
type reader struct {
	r    *bufio.Reader
	left int64
}

// value reads one value: nil, bool, int64, uint64, float64, []byte, []any or map[string]any. If
// keep is false, the value is skipped.
func (r *reader) value(depth int, keep bool) (any, error) {
	if depth > maxDepth {
		return nil, errHuge
	}
	if r.left -= elementSize; keep && r.left < 0 {
		return nil, errHuge
	}
	c, err := r.r.ReadByte()
	if err != nil {
		return nil, err
	}
	switch {
	case c < 0x80:
		return uint64(c), nil
	case c < 0x90:
		return r.mapping(uint64(c&15), depth, keep)
	case c < 0xa0:
		return r.list(uint64(c&15), depth, keep)
	case c < 0xc0:
		return r.raw(uint64(c&31), keep)
	case c >= 0xe0:
		return int64(int8(c)), nil
	}
	return r.long(c, depth, keep)
}

// long reads the rest of a value that is not in one of the compact "fix" formats.
func (r *reader) long(c byte, depth int, keep bool) (any, error) {
	switch c {
	case 0xc0:
		return nil, nil
	case 0xc2, 0xc3:
		return c == 0xc3, nil
	case 0xca, 0xcb:
		bits, err := r.number(4 << (c - 0xca))
		if c == 0xca {
			return float64(math.Float32frombits(uint32(bits))), err
		}
		return math.Float64frombits(bits), err
	case 0xcc, 0xcd, 0xce, 0xcf:
		return r.number(1 << (c - 0xcc))
	case 0xd0, 0xd1, 0xd2, 0xd3:
		size := 1 << (c - 0xd0)
		v, err := r.number(size)
		shift := 64 - 8*size
		return int64(v<<shift) >> shift, err
	case 0xd4, 0xd5, 0xd6, 0xd7, 0xd8: // fixext: a type byte followed by the data
		return r.raw(1+1<<(c-0xd4), keep)
	}
	// The remaining formats have a length prefix of 1, 2 or 4 bytes.
	var size int
	switch c {
	case 0xc4, 0xc7, 0xd9:
		size = 1
	case 0xc5, 0xc8, 0xda, 0xdc, 0xde:
		size = 2
	case 0xc6, 0xc9, 0xdb, 0xdd, 0xdf:
		size = 4
	default:
		return nil, errValue
	}
	n, err := r.number(size)
	if err != nil {
		return nil, err
	}
	switch c {
	case 0xdc, 0xdd:
		return r.list(n, depth, keep)
	case 0xde, 0xdf:
		return r.mapping(n, depth, keep)
	case 0xc7, 0xc8, 0xc9:
		n++ // the extension type byte
	}
	return r.raw(n, keep)
}

// number reads a big-endian number of up to 8 bytes.
func (r *reader) number(size int) (uint64, error) {
	var b [8]byte
	_, err := io.ReadFull(r.r, b[8-size:])
	return binary.BigEndian.Uint64(b[:]), err
}

func (r *reader) raw(n uint64, keep bool) (any, error) {
	if !keep {
		_, err := io.CopyN(io.Discard, r.r, int64(n))
		return nil, err
	}
	if r.left -= int64(n); r.left < 0 {
		return nil, errHuge
	}
	var b bytes.Buffer // grow with the data actually read, because the length is untrusted
	if n < 64<<10 {
		b.Grow(int(n))
	}
	if _, err := io.CopyN(&b, r.r, int64(n)); err != nil {
		return nil, err
	}
	return b.Bytes(), nil
}

func (r *reader) list(n uint64, depth int, keep bool) (any, error) {
	all := []any{}
	for range n {
		v, err := r.value(depth+1, keep)
		if err != nil {
			return nil, err
		}
		if keep {
			all = append(all, v)
		}
	}
	return all, nil
}

func (r *reader) mapping(n uint64, depth int, keep bool) (any, error) {
	all := map[string]any{}
	for range n {
		k, err := r.value(depth+1, keep)
		if err != nil {
			return nil, err
		}
		v, err := r.value(depth+1, keep)
		if err != nil {
			return nil, err
		}
		if !keep {
			continue
		}
		name, ok := k.([]byte)
		if !ok {
			return nil, errValue
		}
		all[string(name)] = v
	}
	return all, nil
}

// fields holds the fields of a record or nested struct. A missing or null field yields the zero
// value. bad is set if a field has an unexpected type.
type fields struct {
	of  map[string]any
	bad *bool
}

func field[T any](f fields, name string) (v T) {
	got := f.of[name]
	if got == nil {
		return v
	}
	v, ok := got.(T)
	if !ok {
		*f.bad = true
	}
	return v
}

func (f fields) bytes(name string) []byte { return field[[]byte](f, name) }
func (f fields) text(name string) string  { return string(f.bytes(name)) }
func (f fields) flag(name string) bool    { return field[bool](f, name) }

// number returns a signed or unsigned integer field that fits in an int64.
func (f fields) number(name string) int64 {
	switch v := f.of[name].(type) {
	case nil:
	case int64:
		return v
	case uint64:
		if v <= math.MaxInt64 {
			return int64(v)
		}
		*f.bad = true
	default:
		*f.bad = true
	}
	return 0
}

func (f fields) unsigned(name string) uint64 {
	if v, ok := f.of[name].(uint64); ok {
		return v
	}
	v := f.number(name)
	if v < 0 {
		*f.bad = true
	}
	return uint64(v)
}

// part returns the fields of a nested struct; ok is false if the struct is absent.
func (f fields) part(name string) (p fields, ok bool) {
	of := field[map[string]any](f, name)
	return fields{of, f.bad}, of != nil
}

// parts returns the fields of each struct in an array.
func (f fields) parts(name string) (out []fields) {
	for _, v := range field[[]any](f, name) {
		of, ok := v.(map[string]any)
		if !ok {
			*f.bad = true
		}
		out = append(out, fields{of, f.bad})
	}
	return out
}

func (f fields) texts(name string) []string { return textsOf(f, f.of[name]) }

func textsOf(f fields, v any) (out []string) {
	if v == nil {
		return nil
	}
	list, ok := v.([]any)
	if !ok {
		*f.bad = true
	}
	for _, v := range list {
		text, ok := v.([]byte)
		if !ok {
			*f.bad = true
		}
		out = append(out, string(text))
	}
	return out
}

func (f fields) textMap(name string) map[string]string {
	p, ok := f.part(name)
	if !ok || len(p.of) == 0 {
		return nil
	}
	out := make(map[string]string, len(p.of))
	for k := range p.of {
		out[k] = p.text(k)
	}
	return out
}
