package userfile

import (
	"bytes"
	"fmt"
	"strings"
)

// noBreakSpaces look like a space, and are often part of text that is copied from a web page.
const noBreakSpaces = "\u00a0\u2007\u202f"

// ExplainSpaces returns err, which parse has returned for data. If parse gives another result when
// the no-break spaces in data are ordinary spaces, the error also names that character.
func ExplainSpaces(err error, data []byte, parse func([]byte) error) error {
	if err == nil {
		return nil
	}
	text, textErr := Text(data)
	if textErr != nil || !bytes.ContainsAny(text, noBreakSpaces) {
		return err
	}
	plain := text
	for _, c := range noBreakSpaces {
		plain = bytes.ReplaceAll(plain, []byte(string(c)), []byte(" "))
	}
	if other := parse(plain); other != nil && other.Error() == err.Error() {
		return err
	}
	var found string
	number := 0
	for line := range bytes.Lines(text) {
		number++
		if i := bytes.IndexAny(line, noBreakSpaces); i >= 0 {
			if found = fmt.Sprintf("line %d contains %s", number, NoBreakSpace(string(line))); !bytes.Contains(line[:i], []byte("#")) {
				break // a space in a comment is unlikely to be the cause
			}
		}
	}
	return fmt.Errorf("%w; %s", err, found)
}

// NoBreakSpace returns advice on the first kind of no-break space in text, or "" if there is none.
// The character may be escaped as by the verb %q.
func NoBreakSpace(text string) string {
	for _, c := range noBreakSpaces {
		if strings.ContainsRune(text, c) || strings.Contains(text, fmt.Sprintf(`\u%04x`, c)) {
			return fmt.Sprintf("a no-break space (%U), as in text from a web page: replace every no-break space with an ordinary space", c)
		}
	}
	return ""
}
