package userfile

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strings"
	"unicode/utf8"
)

// CheckJSON checks the syntax and limits of a single JSON value in text, which must already have
// been converted by Text. It returns the keys that are duplicated within an object; encoding/json
// uses the last value of such a key.
func CheckJSON(text []byte) (repeated []Key, err error) {
	w, err := walkJSON(text, nil)
	return w.repeated, err
}

// DecodeJSON decodes a single JSON value into v, like encoding/json. Duplicate keys, trailing data
// and invalid UTF-8 are errors. It returns the first occurrence of each key for which v has no
// field, so that the caller can warn about them or reject them.
func DecodeJSON(data []byte, v any) (unknown []Key, err error) {
	text, err := Text(data)
	if err != nil {
		return nil, err
	}
	if !utf8.Valid(text) {
		lines := bytes.Split(text, []byte("\n"))
		return nil, fmt.Errorf("line %d: invalid UTF-8; save the file as UTF-8", 1+slices.IndexFunc(lines, func(l []byte) bool { return !utf8.Valid(l) }))
	}
	w, err := walkJSON(text, reflect.TypeOf(v))
	if err != nil {
		return nil, err
	}
	if len(w.repeated) > 0 {
		return nil, w.repeated[0].errorf("the key is specified twice; remove the duplicate")
	}
	err = json.Unmarshal(text, v)
	if typed := (*json.UnmarshalTypeError)(nil); errors.As(err, &typed) {
		at := Key{Line: lineAt(text, int(typed.Offset))}
		if typed.Field != "" {
			at.Path = below("", typed.Field)
		}
		return nil, at.errorf("expected %s", Expected(typed.Type))
	}
	return w.unknown, err
}

// jsonWalk walks the tokens of a JSON value in parallel with the type that it will be decoded into.
type jsonWalk struct {
	text              []byte
	dec               *json.Decoder
	size              Nesting
	offset, line      int // the end of the last token
	repeated, unknown []Key
	reported          map[string]bool // names already added to unknown
}

func walkJSON(text []byte, t reflect.Type) (*jsonWalk, error) {
	w, err := walkTokens(text, t)
	return w, ExplainSpaces(err, text, func(plain []byte) error {
		_, err := walkTokens(plain, t)
		return err
	})
}

func walkTokens(text []byte, t reflect.Type) (*jsonWalk, error) {
	w := &jsonWalk{text: text, dec: json.NewDecoder(bytes.NewReader(text)), line: 1, reported: map[string]bool{}}
	w.dec.UseNumber()
	w.size.values = -len(text) / 8 // a large export has more values than any configuration
	if len(bytes.TrimSpace(text)) == 0 {
		return w, errors.New("the file is empty: expected JSON")
	}
	if err := w.value(t, "", 0); err != nil {
		return w, err
	}
	if rest := bytes.TrimLeft(text[w.offset:], " \t\r\n"); len(rest) > 0 {
		return w, fmt.Errorf("line %d: unexpected data after the JSON value; merge it into the value or remove it", lineAt(text, len(text)-len(rest)))
	}
	return w, nil
}

func (w *jsonWalk) token() (json.Token, error) {
	token, err := w.dec.Token()
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || err != nil && err.Error() == "unexpected end of JSON input" {
		return nil, fmt.Errorf("line %d: the JSON is truncated; a closing quote or bracket is missing", lineAt(w.text, len(w.text)-1))
	}
	if err != nil {
		// Errors from Token carry an offset that is not relative to the start of the text.
		if syntax := (*json.SyntaxError)(nil); errors.As(json.Unmarshal(w.text, new(struct{})), &syntax) {
			w.line, err = lineAt(w.text, int(syntax.Offset)-1), syntax
		}
		return nil, fmt.Errorf("line %d: %w (%s)", w.line, err, syntaxAdvice(err.Error()))
	}
	end := int(w.dec.InputOffset())
	w.offset, w.line = end, w.line+bytes.Count(w.text[w.offset:end], []byte("\n"))
	return token, nil
}

// syntaxAdvice returns advice on the most likely cause of an encoding/json syntax error.
func syntaxAdvice(message string) string {
	has := func(part string) bool { return strings.Contains(message, part) }
	switch {
	case has("escape"):
		return `write each backslash twice, as in "C:\\data"`
	case has("in string"):
		return `a closing quote is missing; inside a string, write a line break as \n and a tab as \t`
	case has("'/'"), has("'#'"), has("']' looking"), has("'}' looking"):
		return "JSON does not allow comments or a comma before a closing bracket"
	case has("looking for"), has("in literal"):
		return `enclose keys and strings in straight double quotes, as in {"key": "text"}`
	}
	return "check the commas, colons, quotes and brackets up to that line"
}

// value reads one value. If t is nil, any keys are allowed.
func (w *jsonWalk) value(t reflect.Type, path string, depth int) error {
	token, err := w.token()
	if err != nil {
		return err
	}
	if err := w.size.Add(w.line, depth); err != nil {
		return err
	}
	var element reflect.Type
	if t != nil {
		if t = concrete(t); reflect.PointerTo(t).Implements(reflect.TypeFor[json.Unmarshaler]()) {
			t = nil
		} else if t.Kind() == reflect.Slice || t.Kind() == reflect.Map {
			element = t.Elem()
		}
	}
	switch token {
	case json.Delim('['):
		for i := 0; err == nil && w.dec.More(); i++ {
			err = w.value(element, fmt.Sprintf("%s[%d]", path, i), depth+1)
		}
	case json.Delim('{'):
		err = w.object(t, element, path, depth)
	default:
		if text, ok := token.(string); ok && t == reflect.TypeFor[[]byte]() {
			if _, err := base64.StdEncoding.DecodeString(text); err != nil {
				return Key{w.line, path}.errorf("expected %s", Expected(t))
			}
		}
		return nil
	}
	if err == nil {
		_, err = w.token() // the closing bracket
	}
	return err
}

func (w *jsonWalk) object(t, element reflect.Type, path string, depth int) error {
	var fields []field
	isStruct := t != nil && t.Kind() == reflect.Struct
	if isStruct {
		fields = fieldsOf(t, "json")
	}
	for seen := map[string]bool{}; w.dec.More(); {
		token, err := w.token()
		if err != nil {
			return err
		}
		name, _ := token.(string)
		at, next := Key{w.line, below(path, name)}, element
		if i := slices.IndexFunc(fields, func(f field) bool { return strings.EqualFold(f.name, name) }); i >= 0 {
			name, next = fields[i].name, fields[i].typ
		} else if isStruct && !w.reported[name] {
			w.reported[name], w.unknown = true, append(w.unknown, at)
		}
		if seen[name] {
			w.repeated = append(w.repeated, at)
		}
		seen[name] = true
		if err := w.value(next, at.Path, depth+1); err != nil {
			return err
		}
	}
	return nil
}
