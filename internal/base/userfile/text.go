package userfile

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"unicode/utf16"
	"unicode/utf8"
)

const byteOrderMark = "\ufeff"

var errUTF16 = errors.New("the file starts as UTF-16 but is truncated or mixed with another encoding; save it as UTF-8")

// Text converts text to UTF-8 with LF line endings and no byte-order marks. It rejects binary data.
// Bytes in other encodings, such as Latin-1, are passed through for the parser to handle. The
// result may alias data.
func Text(data []byte) ([]byte, error) {
	if utf16Order(data) != nil {
		var b bytes.Buffer
		if _, err := b.ReadFrom(TextStream(bytes.NewReader(data))); err != nil {
			return nil, err
		}
		data = b.Bytes()
	}
	for bytes.HasPrefix(data, []byte(byteOrderMark)) {
		data = data[len(byteOrderMark):]
	}
	switch {
	case !bytes.Contains(data, []byte("\r")):
	case bytes.Contains(data, []byte("\n")):
		data = withoutCR(data)
	default:
		data = bytes.ReplaceAll(data, []byte("\r"), []byte("\n"))
	}
	if i := bytes.IndexByte(data, 0); i >= 0 {
		return nil, fmt.Errorf("line %d: found a zero byte, so the file is binary or partly UTF-16; save it as UTF-8", lineAt(data, i))
	}
	if joined := []byte("\n" + byteOrderMark); bytes.Contains(data, joined) { // left by concatenating files, as in `cat a b`
		data = bytes.ReplaceAll(data, joined, []byte("\n"))
	}
	return data, nil
}

// TextOrBinary is like Text, but returns binary data unchanged.
func TextOrBinary(data []byte) []byte {
	if text, err := Text(data); err == nil && utf8.Valid(text) {
		return text
	}
	return data
}

// withoutCR removes all carriage returns at the end of each line. A file that was converted to CRLF
// twice has two carriage returns per line.
func withoutCR(data []byte) []byte {
	out := make([]byte, 0, len(data))
	for line := range bytes.Lines(data) {
		out = append(out, bytes.TrimRight(line, "\r\n")...)
		if line[len(line)-1] == '\n' {
			out = append(out, '\n')
		}
	}
	return out
}

// lineAt returns the number of the line that contains the offset.
func lineAt(data []byte, offset int) int {
	return 1 + bytes.Count(data[:max(0, min(offset, len(data)))], []byte("\n"))
}

// utf16Order returns the byte order of UTF-16 text, or nil if the data is not UTF-16. Without a
// byte-order mark, UTF-16 is detected only if the first two characters are ASCII.
func utf16Order(head []byte) binary.ByteOrder {
	for _, order := range []binary.ByteOrder{binary.LittleEndian, binary.BigEndian} {
		ascii := func(at int) bool { c := order.Uint16(head[at:]); return c >= '\t' && c <= '~' }
		if len(head) >= 2 && order.Uint16(head) == 0xfeff || len(head) >= 4 && ascii(0) && ascii(2) {
			return order
		}
	}
	return nil
}

// TextStream converts a stream to UTF-8 without a leading byte-order mark. Use it for text that is
// too large to load into memory. Line endings are left to the caller's bufio.Scanner, which also
// limits the line length.
func TextStream(r io.Reader) io.Reader {
	in := bufio.NewReader(r)
	head, err := in.Peek(4)
	if err != nil && !errors.Is(err, io.EOF) {
		return &utf16Reader{err: err}
	}
	order := utf16Order(head)
	switch {
	case order != nil && order.Uint16(head) == 0xfeff:
		_, _ = in.Discard(2)
	case bytes.HasPrefix(head, []byte(byteOrderMark)):
		_, _ = in.Discard(len(byteOrderMark))
	}
	if order == nil {
		return in
	}
	return &utf16Reader{in: in, order: order}
}

// utf16Reader converts UTF-16 to UTF-8.
type utf16Reader struct {
	in      *bufio.Reader
	order   binary.ByteOrder
	pending []byte
	err     error
}

func (w *utf16Reader) Read(p []byte) (int, error) {
	for w.err == nil && len(w.pending) < len(p) {
		var c rune
		if c, w.err = w.character(); w.err == nil {
			w.pending = utf8.AppendRune(w.pending, c)
		}
	}
	if len(w.pending) == 0 {
		return 0, w.err
	}
	n := copy(p, w.pending)
	w.pending = append(w.pending[:0], w.pending[n:]...)
	return n, nil
}

func (w *utf16Reader) character() (rune, error) {
	c, err := w.unit()
	if err != nil || !utf16.IsSurrogate(c) {
		return c, err
	}
	low, err := w.unit()
	if c = utf16.DecodeRune(c, low); err != nil || c == utf8.RuneError {
		return 0, errUTF16
	}
	return c, nil
}

func (w *utf16Reader) unit() (rune, error) {
	b, err := w.in.Peek(2)
	switch {
	case len(b) == 1 && b[0] == '\n' && errors.Is(err, io.EOF): // appended by a Unix tool
		_, _ = w.in.Discard(1)
		return '\n', nil
	case len(b) == 1 && errors.Is(err, io.EOF):
		return 0, errUTF16
	case err != nil:
		return 0, err
	}
	c := rune(w.order.Uint16(b))
	_, _ = w.in.Discard(2)
	return c, nil
}
