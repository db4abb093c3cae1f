package userfile

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"unicode"
)

const (
	maxDepth  = 100
	maxValues = 1_000_000
)

// Nesting enforces the limits on depth and number of values in a structured file before a parser
// builds its tree. The zero value is ready to use.
type Nesting struct {
	values int
}

// Add counts one value at the given nesting depth.
func (n *Nesting) Add(line, depth int) error {
	if depth > maxDepth {
		return tooDeep(line)
	}
	if n.values++; n.values > maxValues {
		return fmt.Errorf("line %d: %w: more than %d values; split the file", line, ErrTooLarge, maxValues)
	}
	return nil
}

func tooDeep(line int) error {
	return fmt.Errorf("line %d: the nesting is %w: the limit is %d levels; check for unclosed brackets", line, ErrTooLarge, maxDepth)
}

var errRepeated = errors.New("the key is specified twice; remove the duplicate")

// Key is the location of a key in a file.
type Key struct {
	Line int
	Path string // such as limits.quota-bytes or services[2].port; safe to print
}

// String formats the location, for example as "line 3: limits.quota-bytes".
func (k Key) String() string {
	if k.Path == "" {
		return fmt.Sprintf("line %d", k.Line)
	}
	return fmt.Sprintf("line %d: %s", k.Line, k.Path)
}

func (k Key) errorf(format string, args ...any) error {
	return fmt.Errorf("%s: %w", k, fmt.Errorf(format, args...))
}

// below returns the path of key within the section at path. A long key is truncated, and an
// unprintable key is quoted.
func below(path, key string) string {
	const most = 60
	if len(key) > most {
		key = key[:most] + "..."
	}
	if key == "" || strconv.Quote(key) != `"`+key+`"` || strings.ContainsFunc(key, unicode.IsSpace) {
		key = strconv.Quote(key)
	}
	if path == "" {
		return key
	}
	return path + "." + key
}

// Expected describes the syntax of a value of type t for use in error messages.
func Expected(t reflect.Type) string {
	switch t.Kind() {
	case reflect.Pointer:
		return Expected(t.Elem())
	case reflect.Bool:
		return "true or false"
	case reflect.String:
		return "text"
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		return fmt.Sprintf("a whole number of at most %d", int64(1)<<(t.Bits()-1)-1)
	case reflect.Uint, reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		return fmt.Sprintf("a whole number between 0 and %d", uint64(1)<<t.Bits()-1)
	case reflect.Float32, reflect.Float64:
		return "a number"
	case reflect.Slice, reflect.Array:
		if t.Elem().Kind() == reflect.Uint8 {
			return "base64-encoded text"
		}
		return "a list, such as [a, b]"
	}
	return "a mapping of keys to values"
}

// field describes a struct field and the key that sets it.
type field struct {
	key string
	typ reflect.Type
}

// fieldsOf returns the fields that YAML can set in a struct.
func fieldsOf(t reflect.Type) (fields []field) {
	for f := range t.Fields() {
		key, options, _ := strings.Cut(f.Tag.Get("yaml"), ",")
		switch {
		case strings.Contains(options, "inline") && concrete(f.Type).Kind() == reflect.Struct:
			fields = append(fields, fieldsOf(concrete(f.Type))...)
		case key != "-" && f.IsExported():
			fields = append(fields, field{cmp.Or(key, strings.ToLower(f.Name)), f.Type})
		}
	}
	return fields
}

func concrete(t reflect.Type) reflect.Type {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return t
}
