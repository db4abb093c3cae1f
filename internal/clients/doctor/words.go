package doctor

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"sort"
	"strings"
)

// word is a command-line word or variable value, together with its location.
type word struct {
	text string
	at   location
}

// joinedText is text that was joined from several lines. It records the location of each part.
type joinedText struct {
	text  []byte
	parts []part
}

type part struct {
	from int // offset in the text
	at   location
}

func (p *joinedText) add(text string, at location) {
	if len(p.parts) > 0 {
		p.text = append(p.text, ' ')
	}
	p.parts = append(p.parts, part{len(p.text), at})
	p.text = append(p.text, text...)
}

func (p *joinedText) String() string { return string(p.text) }

// locationAt returns the location of an offset in the text.
func (p *joinedText) locationAt(offset int) location {
	return p.parts[sort.Search(len(p.parts), func(i int) bool { return p.parts[i].from > offset })-1].at
}

// words splits a command line at whitespace, honoring quotes and backslashes as systemd and shells
// do.
func (p *joinedText) words() []word {
	var out []word
	var b strings.Builder
	open, quote, start := false, byte(0), 0
	for i := 0; i < len(p.text); i++ {
		c := p.text[i]
		if quote == 0 && (c == ' ' || c == '\t' || c == '\n') {
			if open {
				out = append(out, word{b.String(), p.locationAt(start)})
				b.Reset()
			}
			open = false
			continue
		}
		if !open {
			open, start = true, i
		}
		switch {
		case quote != 0 && c == quote:
			quote = 0
		case quote == 0 && (c == '"' || c == '\''):
			quote = c
		case c == '\\' && quote != '\'' && i+1 < len(p.text):
			if i++; quote != 0 && p.text[i] != quote && p.text[i] != c {
				b.WriteByte(c) // preserve it for the shell that receives this word
			}
			b.WriteByte(p.text[i])
		default:
			b.WriteByte(c)
		}
	}
	if open {
		out = append(out, word{b.String(), p.locationAt(start)})
	}
	return out
}

func wordsOf(text string, at location) []word {
	p := &joinedText{}
	p.add(text, at)
	return p.words()
}

// A value that no input file defines is represented by its name between two marker characters, so
// that later expansions do not mistake it for a variable. An unknown value may be empty. A supplied
// value, such as a pod's address or a key from a Secret, is guaranteed to exist at run time.
const (
	unknownMark  = "\ue000"
	suppliedMark = "\ue001"
	endMark      = "\ue002"
)

func unknown(name string) string  { return unknownMark + name + endMark }
func supplied(name string) string { return suppliedMark + name + endMark }

var marks = strings.NewReplacer(unknownMark, "${", suppliedMark, "${", endMark, "}")

// forDisplay formats text for display, with ${NAME} for each unknown value.
func forDisplay(text string) string { return marks.Replace(text) }

var (
	// placeholder matches a marked value, or a variable that a tool such as envsubst would expand.
	placeholder = regexp.MustCompile(`[\x{e000}\x{e001}][^\x{e002}]*\x{e002}|\$\{[^}]*\}|\$\([^)]*\)|\$[A-Za-z_]\w*`)
	assignment  = regexp.MustCompile(`^[A-Za-z_]\w*=`)
	reference   = regexp.MustCompile(`^\$(?:([A-Za-z_]\w*)|\{([A-Za-z_]\w*)(\}|:?[-+?]))`)
)

// unresolved reports whether any part of text is unknown.
func unresolved(text string) bool { return placeholder.MatchString(text) || isTemplate(text) }

// mayBeEmpty reports whether text consists only of unknown values.
func mayBeEmpty(text string) bool {
	return text != "" && !strings.Contains(text, suppliedMark) && strings.TrimSpace(placeholder.ReplaceAllString(text, "")) == ""
}

// interpolate expands $NAME, ${NAME}, ${NAME:-default} and related forms as Compose does. $$ is a
// literal dollar sign. If bare is false, $NAME is left unexpanded, as systemd does within a word.
func interpolate(text string, bare bool, lookup func(name string) (word, bool)) string {
	var b strings.Builder
	for {
		i := strings.IndexByte(text, '$')
		if i < 0 {
			return b.String() + text
		}
		if b.Len() > maxValue {
			return unknown("…")
		}
		b.WriteString(text[:i])
		text = text[i:]
		m := reference.FindStringSubmatch(text)
		if m == nil || m[1] != "" && !bare {
			b.WriteByte('$')
			text = strings.TrimPrefix(text[1:], "$")
			continue
		}
		name, operator, other := m[1]+m[2], strings.TrimSuffix(m[3], "}"), ""
		if text = text[len(m[0]):]; operator != "" {
			end := closingBrace(text)
			if end < 0 {
				return b.String() + unknown(name)
			}
			other, text = interpolate(text[:end], bare, lookup), text[end+1:]
		}
		value, set := lookup(name)
		b.WriteString(choose(name, value.text, set, operator, other))
	}
}

// maxValue is the maximum length of an expanded value. Longer values are treated as unknown.
const maxValue = 64 << 10

// closingBrace returns the offset of the brace that closes an open ${, or -1 if there is none.
func closingBrace(text string) int {
	depth := 0
	for i := 0; i < len(text) && depth < 8; i++ {
		switch {
		case text[i] == '{':
			depth++
		case text[i] == '}' && depth == 0:
			return i
		case text[i] == '}':
			depth--
		}
	}
	return -1
}

// choose applies the operator of ${NAME:-other}, ${NAME:+other} or ${NAME:?other}.
func choose(name, value string, set bool, operator, other string) string {
	present := set && (value != "" || !strings.HasPrefix(operator, ":"))
	switch operator = strings.TrimPrefix(operator, ":"); {
	case operator == "+" && (!set || mayBeEmpty(value)):
		return unknown(name)
	case operator == "+" && present:
		return other
	case present:
		return value
	case operator == "-" || operator == "=":
		return other
	case operator == "?":
		return supplied(name)
	case set:
		return ""
	}
	return unknown(name)
}

// definition is one line in an environment file.
type definition struct {
	name     string
	value    word
	exported bool // the line begins with "export"
	literal  bool // the value is in single quotes
	bare     bool // the line has no value, so the value is inherited from the environment
}

var definitionLine = regexp.MustCompile(`^(export[ \t]+)?([A-Za-z_][\w.-]*)[ \t]*(=|$)`)

// definitionsOf parses an environment file. It also returns the number of the first line that is
// not a definition.
func definitionsOf(name string, data []byte) (all []definition, other int) {
	lines := strings.Split(string(data), "\n")
	for i := 0; i < len(lines); i++ {
		line, at := strings.TrimSpace(lines[i]), location{name, i + 1}
		if line == "" || line[0] == '#' || line[0] == ';' || sectionLine.MatchString(line) {
			continue
		}
		m := definitionLine.FindStringSubmatch(line)
		if m == nil {
			other = cmp.Or(other, at.line)
			continue
		}
		value := line[len(m[0]):]
		for i+1 < len(lines) && len(value) < maxValue && (strings.HasSuffix(value, `\`) || unclosed(value)) {
			i++
			if cut, ok := strings.CutSuffix(value, `\`); ok {
				value = cut + lines[i]
			} else {
				value += " " + strings.TrimSpace(lines[i])
			}
		}
		if unclosed(value) {
			other = cmp.Or(other, at.line)
		}
		all = append(all, definition{m[2], word{unquote(value), at}, m[1] != "", strings.HasPrefix(value, "'"), m[3] == ""})
	}
	return all, other
}

// unclosed reports whether a value starts with an unterminated quote.
func unclosed(value string) bool {
	value = strings.TrimSpace(value)
	return value != "" && (value[0] == '"' || value[0] == '\'') && strings.IndexByte(value[1:], value[0]) < 0
}

// unquote removes the quotes around a value and any trailing comment.
func unquote(value string) string {
	value = strings.TrimSpace(value)
	if value == "" || value[0] != '"' && value[0] != '\'' {
		value, _, _ = strings.Cut(value, " #")
		return strings.TrimSpace(value)
	}
	for i := 1; i < len(value); i++ {
		if value[i] == value[0] && value[i-1] != '\\' {
			return strings.ReplaceAll(value[1:i], `\"`, `"`)
		}
	}
	return value[1:]
}

func textsOf(words []word) []string {
	out := make([]string, len(words))
	for i, w := range words {
		out[i] = w.text
	}
	return out
}

func joined(words []word) string { return strings.Join(textsOf(words), " ") }

// wordsAt converts strings to words that all have the same location.
func wordsAt(at location, texts ...string) []word {
	out := make([]word, len(texts))
	for i, text := range texts {
		out[i] = word{text, at}
	}
	return out
}

func sortedKeys[T any](m map[string]T) []string { return slices.Sorted(maps.Keys(m)) }

// among reports whether name occurs in a space-separated list.
func among(name, list string) bool {
	for n := range strings.FieldsSeq(list) {
		if n == name {
			return true
		}
	}
	return false
}
