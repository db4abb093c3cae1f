package userfile

import (
	"fmt"
	"strings"
)

// noBreakSpaces look like a space, and are often part of text that is copied from a web page.
const noBreakSpaces = "\u00a0\u2007\u202f"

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
