package userfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"

	"go.yaml.in/yaml/v4"
	"go.yaml.in/yaml/v4/plugin/loaderlimits"
)

// YAML parses data and returns the root node of each nonempty document. The limits on depth and
// number of values are checked with all aliases expanded, so callers can follow aliases safely. On
// a syntax error, it also returns the documents that precede the error.
func YAML(data []byte) ([]*yaml.Node, error) {
	text, err := Text(data)
	if err != nil {
		return nil, err
	}
	if err := estimateValues(text); err != nil {
		return nil, err
	}

	// The library keeps only the text of a limit's error.
	deep := false
	limits := loaderlimits.New(loaderlimits.DepthFunc(func(depth int, _ *loaderlimits.DepthContext) error {
		deep = depth > maxDepth+1
		if deep {
			return ErrTooLarge
		}
		return nil
	}))
	loader, err := yaml.NewLoader(bytes.NewReader(text), yaml.WithPlugin(limits))
	if err != nil {
		return nil, err
	}

	var docs []*yaml.Node
	var size expansion
	for {
		var doc yaml.Node
		err := loader.Load(&doc)
		if e, ok := errors.AsType[*yaml.LoadError](err); ok {
			if deep {
				return nil, tooDeep(e.Mark.Line)
			}
			return docs, explainSpaces(&syntaxError{text, e}, text)
		}
		if errors.Is(err, io.EOF) {
			return docs, nil
		}
		if err != nil {
			return docs, err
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

// ForeignYAML is like YAML, for the files of etcd, Kubernetes, Helm and Docker. Their parsers also
// accept a comment without a space before it, as in "text"#comment.
func ForeignYAML(data []byte) ([]*yaml.Node, error) {
	const most = 100 // each such comment costs another pass
	docs, err := YAML(data)
	for range most {
		e, ok := errors.AsType[*syntaxError](err)
		if !ok || e.cause.Message != "found a comment without preceding whitespace" {
			break
		}

		text := []rune(string(e.text))
		at := e.cause.Mark.Index
		if at >= len(text) || text[at] != '#' {
			break
		}
		docs, err = YAML([]byte(string(slices.Insert(text, at, ' '))))
	}
	return docs, err
}

// FormatYAML returns v as YAML for users to read and edit. It does not wrap long lines.
func FormatYAML(v any) ([]byte, error) {
	return yaml.Dump(v, yaml.WithV3Defaults(), yaml.WithIndent(2), yaml.WithLineWidth(-1))
}

// estimateValues applies the limit on values before parsing, because the library has no such limit
// and uses about 200 bytes for each value.
func estimateValues(text []byte) error {
	var size Nesting
	number := 0
	for line := range bytes.Lines(text) {
		number++
		comment := bytes.HasPrefix(bytes.TrimSpace(line), []byte("#"))
		for i, c := range line {
			switch {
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

// syntaxError is the library's error for a text that it cannot parse.
type syntaxError struct {
	text  []byte
	cause *yaml.LoadError
}

func (e *syntaxError) Error() string {
	at := e.cause.Mark
	switch e.cause.Stage {
	case yaml.ReaderStage: // has only an offset
		return fmt.Sprintf("line %d: invalid UTF-8 or a control character; save the file as plain text in UTF-8", lineAt(e.text, at.Index))
	case yaml.ComposerStage: // the library's message quotes the value
		return fmt.Sprintf("line %d: an alias has no matching anchor; put quotes around a value that begins with *", at.Line)
	}

	// The library puts the end of the file on a line of its own.
	at.Line = min(at.Line, lineAt(e.text, len(e.text)-1))

	// The cause of a missing quote, colon or bracket is where the construct begins.
	message := e.cause.Message
	if start := e.cause.ContextMark.Line; start > 0 && start < at.Line {
		message += fmt.Sprintf(" %s from line %d", e.cause.ContextMsg, start)
	}
	return fmt.Sprintf("line %d: %s: indent with spaces, close all quotes and brackets, and put single quotes around a value with special characters", at.Line, message)
}

// expansion measures documents with their aliases expanded. The library limits aliases only when it
// decodes into Go values, and does not count their bytes.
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
		case IsNull(e.Key) && e.Key.Value == "": // a template produces this for an unset variable
			return nil, fmt.Errorf("line %d: the key before the colon is missing", e.Key.Line)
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
