package seal

import (
	"bytes"
	"encoding/binary"
	"slices"
	"unicode/utf16"
	"unicode/utf8"
)

const byteOrderMark = "\ufeff"

// secretText returns the text of a file that holds a passphrase, a key or a recovery code. It
// returns a file that is not text unchanged.
//
// This conversion is a stored format, which docs/formats/keyring.md specifies: keys are derived from
// its result, so any change can make data unreadable. It must not depend on a library or on the
// rules for other files.
func secretText(file []byte) []byte {
	text := file
	if order := utf16Order(file); order != nil {
		var ok bool
		text, ok = fromUTF16(file, order)
		if !ok {
			return file
		}
	}

	for bytes.HasPrefix(text, []byte(byteOrderMark)) {
		text = text[len(byteOrderMark):]
	}
	text = withLineFeeds(text)
	text = bytes.ReplaceAll(text, []byte("\n"+byteOrderMark), []byte("\n"))

	if bytes.IndexByte(text, 0) >= 0 || !utf8.Valid(text) {
		return file
	}
	return text
}

// utf16Order returns the byte order of a file that begins with a byte-order mark or with two ASCII
// characters in UTF-16. Otherwise it returns nil.
func utf16Order(file []byte) binary.ByteOrder {
	ascii := func(c uint16) bool { return c >= '\t' && c <= '~' }
	for _, order := range []binary.ByteOrder{binary.LittleEndian, binary.BigEndian} {
		if len(file) >= 2 && order.Uint16(file) == 0xfeff {
			return order
		}
		if len(file) >= 4 && ascii(order.Uint16(file)) && ascii(order.Uint16(file[2:])) {
			return order
		}
	}
	return nil
}

// fromUTF16 converts a file to UTF-8, and reports whether the file is valid UTF-16.
func fromUTF16(file []byte, order binary.ByteOrder) ([]byte, bool) {
	var units []uint16
	for pair := range slices.Chunk(file, 2) {
		switch {
		case len(pair) == 2:
			units = append(units, order.Uint16(pair))
		case pair[0] == '\n': // appended by a Unix tool
			units = append(units, '\n')
		default:
			return nil, false
		}
	}

	// Decode replaces an unpaired surrogate, which therefore does not survive the round trip.
	runes := utf16.Decode(units)
	return []byte(string(runes)), slices.Equal(utf16.Encode(runes), units)
}

// withLineFeeds removes all carriage returns at the end of each line. In text without a line feed,
// each carriage return becomes a line feed.
func withLineFeeds(text []byte) []byte {
	if !bytes.Contains(text, []byte("\n")) {
		return bytes.ReplaceAll(text, []byte("\r"), []byte("\n"))
	}

	lines := bytes.Split(text, []byte("\n"))
	for i, line := range lines {
		lines[i] = bytes.TrimRight(line, "\r")
	}
	return bytes.Join(lines, []byte("\n"))
}
