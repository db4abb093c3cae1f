package userfile

import (
	"encoding"
	"errors"
	"fmt"
	"reflect"
	"strings"

	"go.yaml.in/yaml/v4"
)

// ErrUnknownKey is wrapped by the error that DecodeYAML returns for an unknown key. All known keys
// have been decoded in that case.
var ErrUnknownKey = errors.New("is not known")

// DecodeYAML decodes a single YAML document into v. Fields whose keys are absent keep their values.
// Unknown keys, duplicate keys, additional documents and numbers that do not fit exactly are
// errors.
func DecodeYAML(data []byte, v any) error { return DecodeYAMLChecked(data, v, nil) }

// DecodeYAMLChecked is like DecodeYAML, but passes each value and list item that is null or blank to
// empty, which can refuse it. The decoded v cannot distinguish such a value from a missing key. key is
// the key of the value or of its list, and is empty in a map. An empty section is not passed.
func DecodeYAMLChecked(data []byte, v any, empty func(key string, value *yaml.Node) error) error {
	docs, err := YAML(data)
	if err != nil || len(docs) == 0 {
		return err
	}
	if len(docs) > 1 {
		return fmt.Errorf("line %d: more than one YAML document in the file; remove the --- and merge the documents", docs[1].Line)
	}

	g := guard{empty: empty}
	return explainSpaces(g.decode(docs[0], v), TextOrBinary(data))
}

// guard refuses the values that the library would silently drop or change. It also records the place
// of each node, because the library's errors lack the key and quote the value.
type guard struct {
	empty  func(key string, value *yaml.Node) error // optional
	places []place
}

// maxPath bounds the memory of a place, because a deeply nested list can have many items.
const maxPath = 200

// place describes where a node is in the file, and what it is decoded into.
type place struct {
	Key
	typ   reflect.Type // for a key, the type of its mapping
	field string       // the struct field's key, which the items of a list inherit
	kind  yaml.Kind
	isKey bool
}

// decode lets the library decode a checked copy of root into v.
func (g *guard) decode(root *yaml.Node, v any) error {
	doc, err := g.copy(root, place{typ: reflect.TypeOf(v)})
	if err != nil {
		return err
	}

	// The guard has refused duplicate keys. The library's check needs quadratic time and memory.
	err = doc.Load(v, yaml.WithKnownFields(), yaml.WithUniqueKeys(false))
	if failures, ok := errors.AsType[*yaml.LoadErrors](err); ok {
		return g.explain(failures.Errors)
	}
	if err != nil {
		return fmt.Errorf("line %d: the document cannot be decoded; remove tags such as !!binary", doc.Line)
	}
	return nil
}

// node returns a new node whose column is the index of its place. A real position would be
// ambiguous: all uses of an anchor share one, and so do a mapping and its first key.
func (g *guard) node(at place, tag, value string) *yaml.Node {
	g.places = append(g.places, at)
	return &yaml.Node{Kind: at.kind, Tag: tag, Value: value, Line: at.Line, Column: len(g.places) - 1}
}

// copy returns a checked copy of n without aliases.
func (g *guard) copy(n *yaml.Node, at place) (*yaml.Node, error) {
	n = target(n)
	at.Line, at.kind = n.Line, n.Kind
	at.typ = concrete(at.typ)
	if len(at.Path) > maxPath {
		at.Path = strings.ToValidUTF8(at.Path[:maxPath], "") + "..."
	}

	switch n.Kind {
	case yaml.MappingNode:
		return g.mapping(n, at)
	case yaml.SequenceNode:
		return g.list(n, at)
	}
	out, err := g.scalar(n, at)
	if err != nil {
		return nil, at.errorf("%w", err)
	}
	return out, nil
}

func (g *guard) scalar(n *yaml.Node, at place) (*yaml.Node, error) {
	kind, tag := at.typ.Kind(), n.ShortTag()
	isSection := (kind == reflect.Struct || kind == reflect.Map) && !parsesText(at.typ)
	if blank := IsNull(n) || strings.TrimSpace(n.Value) == ""; blank && !isSection && g.empty != nil {
		if err := g.empty(at.field, n); err != nil {
			return nil, err
		}
	}

	switch {
	case n.Style&yaml.TaggedStyle != 0 && (!strings.HasPrefix(tag, "!!") || n.Decode(new(any)) != nil):
		return nil, errors.New("YAML parses a word that begins with ! as a tag; put quotes around the value")
	case IsNull(n):
	case kind >= reflect.Int && kind <= reflect.Uint64 && !parsesText(at.typ):
		// The library would read 010 as 8, round a long fraction, and refuse a number in quotes.
		number, err := parseWhole(n.Value)
		if err != nil {
			return nil, err
		}
		if !number.IsInt64() && !number.IsUint64() {
			return nil, errRange
		}
		return g.node(at, "!!int", number.String()), nil
	case tag == "!!merge": // the library would skip the value <<
		tag = "!!str"
	}
	return g.node(at, tag, n.Value), nil
}

func (g *guard) list(n *yaml.Node, at place) (*yaml.Node, error) {
	out := g.node(at, "!!seq", "")
	for i, item := range n.Content {
		inner := place{Key: Key{item.Line, fmt.Sprintf("%s[%d]", at.Path, i)}, typ: elementOf(at.typ), field: at.field}
		if IsNull(target(item)) && target(item).Value != "" { // the library would drop the item
			return nil, inner.errorf("~ and null mean no value in YAML; remove the item or put quotes around it")
		}

		item, err := g.copy(item, inner)
		if err != nil {
			return nil, err
		}
		out.Content = append(out.Content, item)
	}
	return out, nil
}

func (g *guard) mapping(n *yaml.Node, at place) (*yaml.Node, error) {
	entries, err := Entries(n)
	if err != nil {
		return nil, err
	}

	out := g.node(at, "!!map", "")
	for _, e := range entries {
		name := e.Key.Value
		inner := place{Key: Key{e.Key.Line, below(at.Path, name)}, typ: elementOf(at.typ)}
		if at.typ.Kind() == reflect.Struct && !parsesItself(at.typ) {
			inner.field, inner.typ = name, fieldType(at.typ, name)
		}
		if i := strings.IndexAny(name, ":="); i > 0 && inner.typ == nil { // the rest may be a secret
			inner.Path = below(at.Path, name[:i])
			return nil, inner.errorf("separate the key and its value with a colon and a space")
		}
		if e.Repeated {
			return nil, inner.errorf("%w", errRepeated)
		}

		// The tag keeps the library from skipping a key such as null.
		key := g.node(place{Key: inner.Key, typ: at.typ, kind: yaml.ScalarNode, isKey: true}, "!!str", name)
		value := e.Value // the library does not read the value of an unknown key
		if inner.typ != nil {
			value, err = g.copy(e.Value, inner)
			if err != nil {
				return nil, err
			}
		}
		out.Content = append(out.Content, key, value)
	}
	return out, nil
}

// explain rewords the library's first failure. An unknown key comes last, because some callers
// tolerate it.
func (g *guard) explain(failures []*yaml.LoadError) error {
	for _, e := range failures {
		at := g.places[e.Mark.Column]
		switch {
		case at.isKey:
		case parsesText(at.typ) && at.kind != yaml.ScalarNode:
			return at.errorf("expected a single value")
		case parsesItself(at.typ):
			return at.errorf("%w", e.Unwrap())
		case at.typ.Kind() == reflect.String && at.kind == yaml.MappingNode:
			return at.errorf("expected text; put quotes around text that contains a colon")
		default:
			return at.errorf("expected %s", Expected(at.typ))
		}
	}

	at := g.places[failures[0].Mark.Column]
	var valid []string
	for _, f := range fieldsOf(at.typ) {
		valid = append(valid, f.key)
	}
	return fmt.Errorf("line %d: field %s %w: valid keys are %s", at.Line, at.Path, ErrUnknownKey, strings.Join(valid, ", "))
}

func parsesText(t reflect.Type) bool {
	return reflect.PointerTo(t).Implements(reflect.TypeFor[encoding.TextUnmarshaler]())
}

func parsesItself(t reflect.Type) bool {
	return parsesText(t) || reflect.PointerTo(t).Implements(reflect.TypeFor[yaml.Unmarshaler]())
}

// elementOf returns the type of the values in a slice or a map, and any for other types.
func elementOf(t reflect.Type) reflect.Type {
	if (t.Kind() == reflect.Slice || t.Kind() == reflect.Map) && !parsesItself(t) {
		return t.Elem()
	}
	return reflect.TypeFor[any]()
}

// fieldType returns the type of the struct's field with the given key, or nil.
func fieldType(t reflect.Type, key string) reflect.Type {
	for _, f := range fieldsOf(t) {
		if f.key == key {
			return f.typ
		}
	}
	return nil
}
