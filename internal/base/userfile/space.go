package userfile

import (
	"fmt"
	"regexp"
	"strings"
)

// noBreakSpaces look like a space, and are often part of text that is copied from a web page.
const noBreakSpaces = "\u00a0\u2007\u202f"

// misplacedSpace matches a no-break space where YAML needs an ordinary space.
var misplacedSpace = regexp.MustCompile(`(?m)^([ -]*|[^#\n]*:)[` + noBreakSpaces + `]`)

// explainSpaces adds the first misplaced no-break space in YAML text to err, which may be nil. The
// user cannot see that character, and to the parser it is part of a word.
func explainSpaces(err error, text []byte) error {
	if err == nil {
		return nil
	}
	at := misplacedSpace.FindIndex(text)
	if at == nil {
		return err
	}
	return fmt.Errorf("%w; line %d contains %s", err, lineAt(text, at[0]), NoBreakSpace(string(text[at[0]:at[1]])))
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
