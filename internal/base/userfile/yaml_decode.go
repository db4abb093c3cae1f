package userfile

import (
	"encoding"
	"errors"
	"fmt"
	"math/big"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"
)

// ErrUnknownKey is wrapped by the error that DecodeYAML returns for an unknown key. All known keys
// have been decoded in that case.
var ErrUnknownKey = errors.New("is not known")

// DecodeYAML decodes a single YAML document into v. Fields whose keys are absent keep their values.
// Unknown keys, duplicate keys, additional documents and numbers that do not fit exactly are
// errors.
//
// A time.Duration is parsed by ParseDuration. An integer tagged unit:"bytes" is parsed by
// ParseSize, and an integer tagged unit:"seconds" may also be written as a duration.
func DecodeYAML(data []byte, v any) error { return DecodeYAMLChecked(data, v, nil) }

// DecodeYAMLChecked is like DecodeYAML, but passes each value and list item that is null or blank to
// empty, which can refuse it. The decoded v cannot distinguish such a value from a missing key. key is
// the key of the value or of its list, and is empty in a map. An empty section is not passed.
func DecodeYAMLChecked(data []byte, v any, empty func(key string, value *yaml.Node) error) error {
	return decoder{empty: empty}.decode(data, v)
}

func (d decoder) decode(data []byte, v any) error {
	docs, err := YAML(data)
	if err != nil || len(docs) == 0 {
		return err
	}
	if len(docs) > 1 {
		return fmt.Errorf("line %d: more than one YAML document in the file; remove the --- and merge the documents", docs[1].Line)
	}
	n, err := d.prepare(docs[0], field{typ: reflect.TypeOf(v)}, "")
	if err != nil {
		return err
	}
	if n.Decode(v) != nil { // prepare has checked every value, and the library's message would mention Go types
		return fmt.Errorf("line %d: the document cannot be decoded; remove tags such as !!binary", n.Line)
	}
	return d.unknown
}

// decoder prepares a document for the YAML library.
type decoder struct {
	empty   func(key string, value *yaml.Node) error // optional
	unknown error                                    // error for the first unknown key
}

func isBlank(n *yaml.Node) bool {
	return IsNull(n) || n.Kind == yaml.ScalarNode && strings.TrimSpace(n.Value) == ""
}

// isSection reports whether a value of type t is written as a mapping.
func isSection(t reflect.Type) bool {
	_, isText := reflect.New(t).Interface().(encoding.TextUnmarshaler)
	return !isText && (t.Kind() == reflect.Struct || t.Kind() == reflect.Map)
}

// prepare checks n against the field that it will be decoded into. It returns a copy with aliases
// resolved and with sizes and durations converted to a form that the YAML library accepts.
func (d *decoder) prepare(n *yaml.Node, f field, path string) (*yaml.Node, error) {
	n = target(n)
	t, at := concrete(f.typ), Key{n.Line, path}
	if d.empty != nil && isBlank(n) && !isSection(t) {
		if err := d.empty(f.name, n); err != nil {
			return nil, at.errorf("%w", err)
		}
	}
	if IsNull(n) || t.Kind() == reflect.Interface {
		return n, nil
	}
	for i, item := range n.Content {
		if n.Kind == yaml.SequenceNode && IsNull(target(item)) && target(item).Value != "" { // the library would silently drop the item
			return nil, Key{item.Line, fmt.Sprintf("%s[%d]", path, i)}.errorf("~ and null mean no value in YAML; remove the item or put quotes around it")
		}
	}
	switch u := reflect.New(t).Interface().(type) {
	case yaml.Unmarshaler:
		err := u.UnmarshalYAML(n)
		if typed := (*yaml.TypeError)(nil); errors.As(err, &typed) {
			return nil, at.errorf("expected %s", Expected(t))
		}
		if err != nil {
			return nil, at.errorf("%w", err)
		}
		return n, nil
	case encoding.TextUnmarshaler:
		if n.Kind != yaml.ScalarNode {
			return nil, at.errorf("expected a single value")
		}
		if err := u.UnmarshalText([]byte(n.Value)); err != nil {
			return nil, at.errorf("%w", err)
		}
		return scalar(n, "!!str", n.Value), nil
	}
	switch kind := t.Kind(); {
	case n.Kind == yaml.MappingNode && (kind == reflect.Struct || kind == reflect.Map):
		return d.prepareMapping(n, t, path)
	case n.Kind == yaml.SequenceNode && kind == reflect.Slice:
		return d.prepareList(n, field{name: f.name, typ: t.Elem()}, path)
	case kind >= reflect.Int && kind <= reflect.Uint64:
		number, err := prepareNumber(n, t, f.unit)
		if err != nil {
			return nil, at.errorf("%w", err)
		}
		return number, nil
	case n.Kind != yaml.ScalarNode || n.Decode(reflect.New(t).Interface()) != nil:
		return nil, at.errorf("expected %s", Expected(t))
	case !strings.HasPrefix(n.ShortTag(), "!!"):
		return nil, at.errorf("YAML parses a word that begins with ! as a tag; put quotes around the value")
	}
	return n, nil
}

func scalar(n *yaml.Node, tag, value string) *yaml.Node {
	return &yaml.Node{Kind: yaml.ScalarNode, Tag: tag, Value: value, Line: n.Line}
}

func (d *decoder) prepareList(n *yaml.Node, element field, path string) (*yaml.Node, error) {
	out := &yaml.Node{Kind: yaml.SequenceNode, Line: n.Line}
	for i, item := range n.Content {
		path := fmt.Sprintf("%s[%d]", path, i)
		item, err := d.prepare(item, element, path)
		if err != nil {
			return nil, err
		}
		out.Content = append(out.Content, item)
	}
	return out, nil
}

func (d *decoder) prepareMapping(n *yaml.Node, t reflect.Type, path string) (*yaml.Node, error) {
	entries, err := Entries(n)
	if err != nil {
		return nil, err
	}
	var fields []field
	if t.Kind() == reflect.Struct {
		fields = fieldsOf(t)
	}
	out := &yaml.Node{Kind: yaml.MappingNode, Line: n.Line}
	for _, e := range entries {
		at := Key{e.Key.Line, below(path, e.Key.Value)}
		var f field
		switch i := slices.IndexFunc(fields, func(f field) bool { return f.name == e.Key.Value }); {
		case e.Repeated:
			return nil, at.errorf("the key is specified twice; remove the duplicate")
		case t.Kind() == reflect.Map:
			f.typ = t.Elem()
		case i < 0:
			if d.unknown == nil {
				d.unknown = unknownKey(e.Key, path, fields)
			}
			continue
		default:
			f = fields[i]
		}
		value, err := d.prepare(e.Value, f, at.Path)
		if err != nil {
			return nil, err
		}
		out.Content = append(out.Content, scalar(e.Key, "!!str", e.Key.Value), value)
	}
	return out, nil
}

func unknownKey(key *yaml.Node, path string, fields []field) error {
	if i := strings.IndexAny(key.Value, ":="); i > 0 { // the rest is a value, which may be a secret
		return Key{key.Line, below(path, key.Value[:i])}.errorf("separate the key and its value with a colon and a space")
	}
	return fmt.Errorf("line %d: field %s %w: %s", key.Line, below(path, key.Value), ErrUnknownKey, suggestKey(key.Value, fields))
}

// suggestKey suggests a replacement for an unknown key.
func suggestKey(key string, fields []field) string {
	plain := func(s string) string {
		return strings.ToLower(strings.NewReplacer("-", "", "_", "", ".", "").Replace(s))
	}
	var names []string
	for _, f := range fields {
		if plain(f.name) == plain(key) {
			return "use " + f.name
		}
		names = append(names, f.name)
	}
	for _, f := range fields {
		if concrete(f.typ).Kind() != reflect.Struct {
			continue
		}
		for _, inner := range fieldsOf(concrete(f.typ)) {
			if plain(f.name+inner.name) == plain(key) || len(key) > 8 && plain(inner.name) == plain(key) {
				return fmt.Sprintf("use %s, indented under %s", inner.name, f.name)
			}
		}
	}
	return "valid keys are " + strings.Join(names, ", ")
}

func prepareNumber(n *yaml.Node, t reflect.Type, unit string) (*yaml.Node, error) {
	if t == reflect.TypeFor[time.Duration]() {
		d, err := ParseDuration(n.Value)
		return scalar(n, "!!str", d.String()), err
	}
	number, letters, err := parseNumber(n.Value)
	switch {
	case unit == "bytes":
		size, err := ParseSize(n.Value)
		if err != nil {
			return nil, err
		}
		number = big.NewRat(size, 1)
	case errors.Is(err, errZero):
		return nil, err
	case unit == "seconds" && (err != nil || letters != "" || !number.IsInt()):
		d, err := ParseDuration(n.Value)
		if err != nil || d%time.Second != 0 {
			return nil, errors.New("expected whole seconds, such as 300, 5m or 1d")
		}
		number = big.NewRat(int64(d/time.Second), 1)
	case err != nil || letters != "" || !number.IsInt():
		return nil, errWhole
	}
	text := number.Num().String()
	if t.Kind() <= reflect.Int64 {
		_, err = strconv.ParseInt(text, 10, t.Bits())
	} else {
		_, err = strconv.ParseUint(text, 10, t.Bits())
	}
	if err != nil {
		return nil, fmt.Errorf("expected %s", Expected(t))
	}
	return scalar(n, "!!int", text), nil
}
