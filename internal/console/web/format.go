package web

import (
	"fmt"
	"html/template"
	"reflect"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"holdfast.dev/holdfast/internal/base/userfile"
)

// funcs returns the functions that all templates can use.
func (s *Site) funcs() template.FuncMap {
	return template.FuncMap{
		"text": Text, "lines": Lines, "shorten": Shorten, "capital": Capital, "prose": prose, "icon": icon, "link": link, "dict": dict,
		"size":       func(n any) string { return userfile.BinarySize(integer(n)) },
		"count":      func(n any) string { return Count(integer(n)) },
		"plural":     func(n any, one, many string) string { return Plural(integer(n), one, many) },
		"duration":   Duration,
		"time":       func(t time.Time) template.HTML { return timeElement(t, "full") },
		"clock":      func(t time.Time) template.HTML { return timeElement(t, "clock") },
		"ago":        func(t time.Time) template.HTML { return timeElement(t, "relative") },
		"command":    func(words ...any) string { return s.o.command(flatten(words)) },
		"connected":  s.o.connected,
		"hint":       s.o.hint,
		"startedFor": func() string { return s.o.ClusterID },
		"writable":   func() bool { return s.o.Writable },
		"agent":      func() bool { return s.o.Agent },
	}
}

// Text returns s with visible escapes for invalid UTF-8, control characters and characters that
// change the direction of text, so that one name cannot pose as another.
func Text(s string) string { return escape(s, "") }

// Lines is like Text, but keeps line breaks and tabs.
func Lines(s string) string { return escape(strings.ReplaceAll(s, "\r\n", "\n"), "\n\t") }

func escape(s, keep string) string {
	var b strings.Builder
	var previous rune
	for len(s) > 0 {
		r, size := utf8.DecodeRuneInString(s)
		visible := unicode.IsGraphic(r) || strings.ContainsRune(keep, r) || joins(previous, r, s[size:])
		if r == utf8.RuneError && size == 1 || !visible {
			quoted := strconv.QuoteToASCII(s[:size])
			b.WriteString(quoted[1 : len(quoted)-1])
		} else {
			b.WriteString(s[:size])
		}
		previous, s = r, s[size:]
	}
	return b.String()
}

// joins reports whether r is a zero-width joiner or non-joiner at a place where it belongs to the
// spelling: within an emoji, or within a word of a script that shapes its letters.
func joins(previous, r rune, rest string) bool {
	const nonJoiner, joiner = '\u200c', '\u200d'
	if r != joiner && r != nonJoiner {
		return false
	}

	next, _ := utf8.DecodeRuneInString(rest)
	if r == joiner && next != utf8.RuneError && unicode.In(next, unicode.So) {
		return previous > unicode.MaxLatin1 && unicode.In(previous, unicode.So, unicode.Sk, unicode.Variation_Selector)
	}
	shaped := []*unicode.RangeTable{unicode.Arabic, unicode.Bengali, unicode.Devanagari, unicode.Kannada, unicode.Malayalam, unicode.Sinhala, unicode.Telugu}
	return unicode.In(previous, shaped...) && unicode.In(next, shaped...)
}

// Shorten truncates s to about n bytes, and marks the truncation.
func Shorten(n int, s string) string {
	if len(s) <= n {
		return s
	}
	return Truncate(s, n) + "…"
}

// Truncate returns at most n bytes of s, without splitting a character.
func Truncate(s string, n int) string {
	if len(s) <= n {
		return s
	}
	for least := max(n-3, 0); n > least && s[n]&0xc0 == 0x80; {
		n--
	}
	return s[:n]
}

// Capital capitalizes a message that begins with an English word. It leaves other messages alone,
// because they may begin with a URL or the name of a member.
func Capital(text string) string {
	word, rest, _ := strings.Cut(text, " ")
	if word == "" || word == "etcd" || strings.HasPrefix(rest, "(") || strings.ContainsFunc(word, func(r rune) bool { return !unicode.IsLetter(r) }) {
		return text
	}
	first, size := utf8.DecodeRuneInString(text)
	return string(unicode.ToUpper(first)) + text[size:]
}

// prose renders a message in which backquotes enclose commands.
func prose(s string) template.HTML {
	parts := strings.Split(Lines(s), "`")
	var b strings.Builder
	for i, part := range parts {
		part = template.HTMLEscapeString(part)
		switch {
		case i%2 == 0:
			b.WriteString(part)
		case i == len(parts)-1:
			b.WriteString("`" + part)
		default:
			b.WriteString("<code>" + part + "</code>")
		}
	}
	return template.HTML(b.String())
}

// link is URL for templates. Values of any type are formatted, and zero values are omitted.
func link(path string, pairs ...any) string {
	texts := make([]string, len(pairs))
	for i, v := range pairs {
		if v != nil && !reflect.ValueOf(v).IsZero() {
			texts[i] = fmt.Sprint(v)
		}
	}
	return URL(path, texts...)
}

// flatten formats values, and splices in the elements of string slices.
func flatten(values []any) (words []string) {
	for _, v := range values {
		if list, ok := v.([]string); ok {
			words = append(words, list...)
		} else {
			words = append(words, fmt.Sprint(v))
		}
	}
	return words
}

// dict passes several named values to a template.
func dict(pairs ...any) map[string]any {
	m := map[string]any{}
	for i := 0; i+1 < len(pairs); i += 2 {
		m[fmt.Sprint(pairs[i])] = pairs[i+1]
	}
	return m
}

// integer converts a number of any type.
func integer(n any) int64 { return reflect.ValueOf(n).Convert(reflect.TypeFor[int64]()).Int() }

// Count formats a number with thousands separators.
func Count(n int64) string {
	s := strconv.FormatInt(n, 10)
	for i := len(s) - 3; i > 0 && s[i-1] != '-'; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}

// Plural formats a number with a noun, such as "1 key" or "1,200 keys".
func Plural(n int64, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return Count(n) + " " + many
}

// Duration formats the magnitude of d in one unit, such as "45 s" or "3 days".
func Duration(d time.Duration) string {
	switch d = d.Abs(); {
	case d < time.Second && d > 0:
		return fmt.Sprintf("%.3g ms", min(d.Seconds()*1000, 999))
	case d < 2*time.Minute:
		return fmt.Sprintf("%d s", d/time.Second)
	case d < 2*time.Hour:
		return fmt.Sprintf("%d min", d/time.Minute)
	case d < 48*time.Hour:
		return fmt.Sprintf("%d h", d/time.Hour)
	}
	return Plural(int64(d.Round(24*time.Hour)/(24*time.Hour)), "day", "days")
}

// timeElement returns an element that static/time.js rewrites in the browser's time zone.
func timeElement(t time.Time, format string) template.HTML {
	if t.IsZero() {
		return "–"
	}
	t = t.UTC()
	return template.HTML(fmt.Sprintf(`<time datetime="%s" data-format="%s">%s UTC</time>`, t.Format(time.RFC3339), format, t.Format(time.DateTime)))
}
