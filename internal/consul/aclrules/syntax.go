package aclrules

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/hashicorp/hcl/hcl/ast"
	"github.com/hashicorp/hcl/hcl/scanner"
	"github.com/hashicorp/hcl/hcl/token"

	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/consul/hclparse"
)

type kind uint8

const (
	scalar kind = iota
	object
	list
)

// value is a node of the syntax tree that both syntaxes are converted to. Unlike a map, it keeps
// repeated keys and their order.
type value struct {
	kind  kind
	text  string // of a scalar; empty for null
	items []item // of an object or list; the items of a list have no keys
}

type item struct {
	key  string
	line int
	value
}

// objects returns v if it is an object, or its elements if it is a list of objects. An empty scalar
// has no objects.
func (v value) objects() (objects []value, ok bool) {
	switch v.kind {
	case scalar:
		return nil, v.text == ""
	case object:
		return []value{v}, true
	}
	for _, element := range v.items {
		if element.kind != object {
			return nil, false
		}
		objects = append(objects, element.value)
	}
	return objects, true
}

func parseHCL(text string) (items []item, err error) {
	// The parser makes the same replacement, and the offsets of both must agree.
	data := []byte(strings.ReplaceAll(text, "\r\n", "\n"))
	err = hclparse.Parse([]byte(text), func(top *ast.ObjectList) error {
		used := offsets{}
		items = used.items(top)
		return used.checkComplete(data)
	})
	return items, err
}

// offsets holds the positions of the keys and scalars that have been converted.
type offsets map[int]bool

func (o offsets) items(l *ast.ObjectList) []item {
	items := make([]item, 0, len(l.Items))
	for _, in := range l.Items {
		v := o.value(in.Val)
		for i := len(in.Keys) - 1; i >= 0; i-- { // key "a" { … } means key = { "a" = { … } }
			t := in.Keys[i].Token
			v = value{kind: object, items: []item{{key: o.text(t), line: t.Pos.Line, value: v}}}
		}
		items = append(items, v.items...)
	}
	return items
}

func (o offsets) value(n ast.Node) (v value) {
	switch n := n.(type) {
	case *ast.ObjectType:
		return value{kind: object, items: o.items(n.List)}
	case *ast.ListType:
		v.kind = list
		for _, element := range n.List {
			v.items = append(v.items, item{line: element.Pos().Line, value: o.value(element)})
		}
	case *ast.LiteralType:
		v.text = o.text(n.Token)
	}
	return v
}

func (o offsets) text(t token.Token) string {
	o[t.Pos.Offset] = true
	if t.Type == token.STRING || t.Type == token.HEREDOC {
		return t.Value().(string)
	}
	return t.Text
}

// checkComplete fails if data has a key or scalar that is missing from the syntax tree. The parser
// skips some incomplete items without an error, such as an assignment at the end of the text.
func (o offsets) checkComplete(data []byte) error {
	s := scanner.New(data)
	s.Error = func(token.Pos, string) {} // the parser has reported the error
	for t := s.Scan(); t.Type != token.EOF; t = s.Scan() {
		if t.Type.IsIdentifier() && !o[t.Pos.Offset] {
			return fmt.Errorf("line %d: the rule is incomplete at %s", t.Pos.Line, quote(strings.Trim(t.Text, `"`)))
		}
	}
	return nil
}

// parseJSON does not use the HCL library, whose JSON parser has no line numbers and ignores the
// text after a missing comma.
func parseJSON(text string) ([]item, error) {
	data := withoutTrailingCommas(text)
	if _, err := userfile.CheckJSON(data); err != nil { // also limits the nesting
		return nil, err
	}
	r := jsonReader{Decoder: json.NewDecoder(bytes.NewReader(data)), data: data, line: 1}
	r.UseNumber()
	top, err := r.value()
	return top.items, err
}

// withoutTrailingCommas replaces each comma before a closing bracket with a space. Consul accepts
// such commas.
func withoutTrailingCommas(text string) []byte {
	data, comma, quoted := []byte(text), -1, false
	for i := 0; i < len(data); i++ {
		switch c := data[i]; {
		case quoted && c == '\\':
			i++
		case c == '"':
			quoted, comma = !quoted, -1
		case quoted, c == ' ', c == '\t', c == '\r', c == '\n':
		case c == ',':
			comma = i
		case comma >= 0 && (c == '}' || c == ']'):
			data[comma], comma = ' ', -1
		default:
			comma = -1
		}
	}
	return data
}

type jsonReader struct {
	*json.Decoder
	data         []byte
	offset, line int // of the end of the last token
}

func (r *jsonReader) next() (json.Token, error) {
	t, err := r.Token()
	end := int(r.InputOffset())
	r.offset, r.line = end, r.line+bytes.Count(r.data[r.offset:end], []byte("\n"))
	if err != nil {
		return nil, fmt.Errorf("line %d: %w", r.line, err)
	}
	return t, nil
}

func (r *jsonReader) value() (v value, err error) {
	t, err := r.next()
	switch t {
	case nil:
		return v, err
	case json.Delim('{'):
		v.kind = object
	case json.Delim('['):
		v.kind = list
	default:
		return value{text: fmt.Sprint(t)}, nil
	}
	for r.More() {
		var it item
		if v.kind == object {
			if t, err = r.next(); err != nil {
				return v, err
			}
			it.key, _ = t.(string)
		}
		it.line = r.line
		if it.value, err = r.value(); err != nil {
			return v, err
		}
		v.items = append(v.items, it)
	}
	_, err = r.next()
	return v, err
}
