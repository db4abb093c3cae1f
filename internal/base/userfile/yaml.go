package userfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
)

// YAML parses data and returns the root node of each nonempty document. The limits on depth and
// number of values are checked with all aliases expanded, so callers can follow aliases safely. On
// a syntax error, it also returns the documents that precede the error.
func YAML(data []byte) ([]*yaml.Node, error) {
	text, err := Text(data)
	if err != nil {
		return nil, err
	}
	if err := checkCharacters(text); err != nil {
		return nil, err
	}
	var docs []*yaml.Node
	var size expansion
	for dec := yaml.NewDecoder(bytes.NewReader(text)); ; {
		var doc yaml.Node
		if err := dec.Decode(&doc); errors.Is(err, io.EOF) {
			return docs, nil
		} else if err != nil {
			return docs, syntaxError(text, err)
		}
		for _, top := range doc.Content {
			if err := size.add(top, 0); err != nil {
				return nil, err
			}
			if !IsNull(top) {
				docs = append(docs, top)
			}
		}
	}
}

// checkCharacters detects invalid characters, which the parser would report without a line number.
// It also limits the estimated number of values, because the parser uses about 200 bytes for each.
func checkCharacters(text []byte) error {
	var size Nesting
	number := 0
	for line := range bytes.Lines(text) {
		number++
		if !utf8.Valid(line) {
			return fmt.Errorf("line %d: invalid UTF-8; save the file as UTF-8", number)
		}
		comment := bytes.HasPrefix(bytes.TrimSpace(line), []byte("#"))
		for i, c := range line {
			switch {
			case c < ' ' && c != '\t' && c != '\n' && c != '\r', c == 0x7f:
				return fmt.Errorf("line %d: a control character is not allowed; remove it", number)
			case comment && c != ',':
			case c == ',', c == '[', c == '{', (c == '-' || c == ':' || c == '?') && i+1 < len(line) && line[i+1] <= ' ':
				if err := size.Add(number, 0); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// syntaxError adds a suggested fix to a parser error.
func syntaxError(text []byte, err error) error {
	message := strings.TrimPrefix(err.Error(), "yaml: ")
	if rest, ok := strings.CutPrefix(message, "unknown anchor '"); ok {
		name, _, _ := strings.Cut(rest, "'")
		return fmt.Errorf("line %d: an alias has no matching anchor; put quotes around a value that begins with *", lineAt(text, bytes.Index(text, []byte("*"+name))))
	}
	if strings.Contains(message, "control characters") {
		at := bytes.IndexFunc(text, func(c rune) bool { return c >= 0x80 && c < 0xa0 && c != 0x85 || c == 0xfffe || c == 0xffff })
		return fmt.Errorf("line %d: a control character is not allowed; remove it", lineAt(text, at))
	}
	if !strings.HasPrefix(message, "line ") {
		message = "line 1: " + message // the parser omits the line number for the first line
	}
	advice := "check the indentation, quotes and brackets in this line and the next"
	switch {
	case strings.Contains(message, "exceeded max depth"):
		line, _, _ := strings.Cut(message, ":")
		return tooDeep(line)
	case strings.Contains(message, "tab character"), strings.Contains(message, "cannot start any token") && bytes.Contains(text, []byte("\t")):
		advice = "indent with spaces, not with tabs"
	case strings.Contains(message, "cannot start any token"):
		advice = "put quotes around a value that begins with @, % or `"
	case strings.Contains(message, "escape"), strings.Contains(message, "hexdecimal"):
		advice = "put single quotes around a value that contains a backslash"
	}
	return fmt.Errorf("%s: %s", message, advice)
}

// expansion measures documents with their aliases expanded.
type expansion struct {
	Nesting
	bytes int
}

func (e *expansion) add(n *yaml.Node, depth int) error {
	if n.Kind == yaml.AliasNode {
		if e.add(n.Alias, depth) != nil {
			return fmt.Errorf("line %d: the document is %w when its aliases are expanded, or the aliases are recursive; replace the aliases with their values", n.Line, ErrTooLarge)
		}
		return nil
	}
	if err := e.Add(n.Line, depth); err != nil {
		return err
	}
	if e.bytes += len(n.Value); e.bytes > 4*MaxConfig {
		return fmt.Errorf("line %d: the values are %w", n.Line, ErrTooLarge)
	}
	for _, child := range n.Content {
		if err := e.add(child, depth+1); err != nil {
			return err
		}
	}
	return nil
}

// IsNull reports whether a YAML node has no value.
func IsNull(n *yaml.Node) bool {
	return n == nil || n.Kind == yaml.ScalarNode && n.ShortTag() == "!!null"
}

func target(n *yaml.Node) *yaml.Node {
	if n.Kind == yaml.AliasNode {
		return n.Alias
	}
	return n
}

// Entry is a key in a YAML mapping and its value, with aliases resolved.
type Entry struct {
	Key, Value *yaml.Node
	Merged     bool // merged from another mapping with <<
	Repeated   bool // the key also occurs earlier in the same mapping; that value is not returned
}

// Entries returns the entries of a mapping from YAML in order, followed by the entries merged with
// <<. A mapping's own keys override merged keys, and earlier merged keys override later ones.
func Entries(mapping *yaml.Node) ([]Entry, error) {
	return mergeInto(nil, map[string]int{}, target(mapping), false)
}

func mergeInto(entries []Entry, index map[string]int, mapping *yaml.Node, inner bool) ([]Entry, error) {
	if mapping.Kind != yaml.MappingNode {
		return nil, fmt.Errorf("line %d: expected a mapping of keys to values", mapping.Line)
	}
	var merged []*yaml.Node
	outer := len(entries)
	for i := 0; i+1 < len(mapping.Content); i += 2 {
		e := Entry{Key: target(mapping.Content[i]), Value: target(mapping.Content[i+1]), Merged: inner}
		at, known := index[e.Key.Value]
		switch {
		case e.Key.Kind != yaml.ScalarNode:
			return nil, fmt.Errorf("line %d: a key must be plain text; replace any {{ }} template placeholder, or put quotes around it", e.Key.Line)
		case e.Key.ShortTag() == "!!merge" && e.Value.Kind == yaml.SequenceNode:
			merged = append(merged, e.Value.Content...)
		case e.Key.ShortTag() == "!!merge":
			merged = append(merged, e.Value)
		case !known:
			index[e.Key.Value], entries = len(entries), append(entries, e)
		case at >= outer:
			e.Repeated = true
			entries[at] = e
		}
	}
	for _, m := range merged {
		if target(m).Kind != yaml.MappingNode {
			return nil, fmt.Errorf("line %d: << can only merge mappings", m.Line)
		}
		var err error
		if entries, err = mergeInto(entries, index, target(m), true); err != nil {
			return nil, err
		}
	}
	return entries, nil
}

// Locate returns the location and the value of the key at path in a document from YAML. If the key
// is missing, the value is nil, and the location has the line of the closest section.
func Locate(doc *yaml.Node, path ...string) (at Key, value *yaml.Node) {
	at.Line, value = doc.Line, doc
	for _, name := range path {
		if at.Path = below(at.Path, name); value == nil {
			continue
		}
		entries, _ := Entries(value) // a value that is not a mapping has no keys
		value = nil
		if i := slices.IndexFunc(entries, func(e Entry) bool { return e.Key.Value == name }); i >= 0 {
			at.Line, value = entries[i].Key.Line, entries[i].Value
		}
	}
	return at, value
}
