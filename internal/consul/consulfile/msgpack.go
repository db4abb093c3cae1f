package consulfile

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"math"
	"reflect"

	"github.com/hashicorp/go-msgpack/v2/codec"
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

// reader reads MessagePack values from a stream.
type reader struct {
	*bufio.Reader
	encoded bytes.Buffer
	decoder *codec.Decoder
}

func newReader(from io.Reader) *reader {
	h := new(codec.MsgpackHandle)
	h.MapType = reflect.TypeFor[map[string]any]()
	h.MapValueReset = true // a repeated key replaces its value
	h.MaxDepth = maxDepth
	h.MaxInitLen = maxRecord // copyValue has verified every length
	return &reader{Reader: bufio.NewReaderSize(from, 64<<10), decoder: codec.NewDecoderBytes(nil, h)}
}

// value decodes the next value. A string becomes a []byte, and a struct a map[string]any.
func (r *reader) value() (v any, err error) {
	r.encoded.Reset()
	if err := r.copyValue(&r.encoded, maxRecord); err != nil {
		return nil, err
	}

	r.decoder.ResetBytes(r.encoded.Bytes())
	err = r.decoder.Decode(&v)
	return v, err
}

// copyValue copies the next value to w, unless its decoded form would exceed the budget in bytes.
// A limit on the input alone does not protect the decoder, which allocates by the declared lengths,
// and needs dozens of bytes for an element of one byte.
func (r *reader) copyValue(w io.Writer, budget int64) error {
	for pending := int64(1); pending > 0; pending-- {
		peeked, err := r.Peek(len(header{}))
		if len(peeked) == 0 {
			return err
		}
		var h header
		copy(h[:], peeked) // if the header is cut short, so is the copy below

		size, elements := h.extent()
		if size == 0 {
			return errValue
		}
		pending += elements
		budget -= size + elements*elementSize
		if budget < 0 {
			return errHuge
		}

		if _, err := io.CopyN(w, r.Reader, size); err != nil {
			return err
		}
	}
	return nil
}

// header is the start of a value: its type, and the longest length that can follow it.
type header [5]byte

// extent returns the size of a value without its elements, and the number of those elements. The
// size of an invalid value is 0.
func (h header) extent() (size, elements int64) {
	c := int64(h[0])
	switch {
	case c < 0x80 || c >= 0xe0: // fixint
		return 1, 0
	case c < 0x90: // fixmap
		return 1, 2 * (c & 15)
	case c < 0xa0: // fixarray
		return 1, c & 15
	case c < 0xc0: // fixstr
		return 1 + c&31, 0
	}

	length := func(width int64) int64 { return int64(binary.BigEndian.Uint32(h[1:]) >> (32 - 8*width)) }
	switch c {
	case 0xc0, 0xc2, 0xc3: // nil, false, true
		return 1, 0
	case 0xc4, 0xc5, 0xc6: // bin
		width := int64(1) << (c - 0xc4)
		return 1 + width + length(width), 0
	case 0xc7, 0xc8, 0xc9: // ext
		width := int64(1) << (c - 0xc7)
		if length(width) == 0 {
			return 0, 0 // the decoder would recurse into the next value, regardless of MaxDepth
		}
		return 2 + width + length(width), 0
	case 0xca, 0xcb: // float
		return 1 + 4<<(c-0xca), 0
	case 0xcc, 0xcd, 0xce, 0xcf, 0xd0, 0xd1, 0xd2, 0xd3: // uint, int
		return 1 + 1<<(c&3), 0
	case 0xd4, 0xd5, 0xd6, 0xd7, 0xd8: // fixext
		return 2 + 1<<(c-0xd4), 0
	case 0xd9, 0xda, 0xdb: // str
		width := int64(1) << (c - 0xd9)
		return 1 + width + length(width), 0
	case 0xdc, 0xdd: // array
		width := int64(2) << (c - 0xdc)
		return 1 + width, length(width)
	case 0xde, 0xdf: // map
		width := int64(2) << (c - 0xde)
		return 1 + width, 2 * length(width)
	}
	return 0, 0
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
