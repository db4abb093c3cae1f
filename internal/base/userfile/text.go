package userfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

const byteOrderMark = "\ufeff"

// ErrZeroByte is the error for a line of text that contains a zero byte.
var ErrZeroByte = errors.New("found a zero byte, so the file is binary, or is UTF-16 without a byte-order mark; save it as UTF-8")

var errUTF16 = errors.New("the file starts as UTF-16 but is truncated or mixed with another encoding; save it as UTF-8")

// Text converts text to UTF-8 with LF line endings and no byte-order marks. UTF-16 must begin with
// a byte-order mark. Text rejects binary data. Bytes in other encodings, such as Latin-1, are passed
// through for the parser to handle.
func Text(data []byte) ([]byte, error) {
	text, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), data)
	if err != nil {
		return nil, err
	}

	// The library replaces invalid UTF-16 without an error, which would change a password or a name.
	converted := !bytes.HasSuffix(data, text)
	if converted && bytes.ContainsRune(text, utf8.RuneError) {
		return nil, errUTF16
	}

	// A remaining carriage return or mark would be an invisible part of a value. Concatenated files,
	// as from `cat a b`, have marks on later lines.
	text = withLineFeeds(bytes.TrimLeft(text, byteOrderMark))
	if joined := []byte("\n" + byteOrderMark); bytes.Contains(text, joined) {
		text = bytes.ReplaceAll(text, joined, []byte("\n"))
	}

	if i := bytes.IndexByte(text, 0); i >= 0 {
		return nil, fmt.Errorf("line %d: %w", lineAt(text, i), ErrZeroByte)
	}
	return text, nil
}

// TextOrBinary is like Text, but returns binary data unchanged.
func TextOrBinary(data []byte) []byte {
	if text, err := Text(data); err == nil && utf8.Valid(text) {
		return text
	}
	return data
}

// TextStream converts a stream to UTF-8 without a leading byte-order mark. Use it for text that is
// too large to load into memory. Invalid UTF-16 becomes U+FFFD. The caller handles line endings,
// limits the line length, and refuses a line with a zero byte.
func TextStream(r io.Reader) io.Reader {
	return transform.NewReader(r, unicode.BOMOverride(transform.Nop))
}

// withLineFeeds converts line endings to LF.
func withLineFeeds(text []byte) []byte {
	if !bytes.Contains(text, []byte("\r")) {
		return text
	}
	if !bytes.Contains(text, []byte("\n")) {
		return bytes.ReplaceAll(text, []byte("\r"), []byte("\n"))
	}

	out := make([]byte, 0, len(text))
	for line := range bytes.Lines(text) {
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
