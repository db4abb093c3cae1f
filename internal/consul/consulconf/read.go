package consulconf

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/userfile"
)

// reader collects settings from files and flags in order.
type reader struct {
	settings *settings
	keys     map[string]key
	warnings []string
	written  map[string]bool
	source   *source            // the file being read; nil for flags
	sources  map[string]*source // the file that last set each key

	ignoredACLs []ignoredACLs
	repeatedACL string   // describes an ACL key that occurs twice in a file
	skipped     []string // files in configuration directories that were skipped because of their extension

	inspected map[string]Setting // if non-nil, values are collected here instead of being applied
}

func newReader() *reader {
	r := &reader{settings: defaults(), keys: map[string]key{}, written: map[string]bool{}, sources: map[string]*source{}}
	for _, k := range table() {
		r.keys[k.name] = k
	}
	return r
}

// applyObject applies every key of object under the key prefix. As in Consul, keys are
// case-insensitive.
func (r *reader) applyObject(prefix string, object map[string]any) (errs []error) {
	spellings := map[string]string{}
	for _, k := range slices.Sorted(maps.Keys(object)) {
		name := prefix + strings.ToLower(k)
		if other, twice := spellings[name]; twice {
			errs = append(errs, r.source.at(name, fmt.Errorf("%s is set twice: as %s and as %s", name, other, k)))
			continue
		}
		spellings[name] = k
		for _, err := range r.applyKey(name, object[k]) {
			errs = append(errs, r.source.at(name, err))
		}
	}
	return errs
}

// objects returns the objects in v, which may be a single object or a list. Tools that convert HCL
// to JSON write blocks as lists.
func objects(v any) ([]map[string]any, bool) {
	list, ok := v.([]any)
	if !ok {
		list = []any{v}
	}
	out := make([]map[string]any, 0, len(list))
	for _, e := range list {
		m, ok := e.(map[string]any)
		if !ok {
			return nil, false
		}
		out = append(out, m)
	}
	return out, true
}

// applyKey applies the value of a key. If the value is a group of keys, it applies each of them.
func (r *reader) applyKey(name string, v any) []error {
	k, ok := r.keys[name]
	if ok {
		if err := r.apply(k, name, v); err != nil {
			return []error{err}
		}
		return nil
	}
	if blocks, ok := objects(v); ok && r.isGroup(name) {
		var errs []error
		for _, b := range blocks {
			errs = append(errs, r.applyObject(name+".", b)...)
		}
		return errs
	}
	if v == nil && r.isGroup(name) {
		return nil
	}
	for i := len(name); i > 0; i = strings.LastIndexByte(name[:i], '.') {
		if i < len(name) {
			if k, ok := r.keys[name[:i]+".*"]; ok {
				if err := r.apply(k, name, v); err != nil {
					return []error{err}
				}
				return nil
			}
		}
	}
	if r.isGroup(name) {
		return []error{fmt.Errorf("%s: expected an object", name)}
	}
	return []error{fmt.Errorf("invalid config key %s%s", name, r.suggestKey(name))}
}

// suggestKey suggests the correct key when a file uses a flag name, or a hyphen instead of an
// underscore.
func (r *reader) suggestKey(name string) string {
	low := strings.ReplaceAll(name, "-", "_")
	for _, f := range flags() {
		if f.key != "" && strings.ReplaceAll(f.name, "-", "_") == low {
			low = f.key
		}
	}
	if _, ok := r.keys[low]; !ok {
		return ""
	}
	return ": did you mean " + low + "?"
}

// isGroup reports whether the table has keys nested under name.
func (r *reader) isGroup(name string) bool {
	for k := range r.keys {
		if strings.HasPrefix(k, name+".") {
			return true
		}
	}
	return false
}

// apply handles a value according to the class of its key.
func (r *reader) apply(k key, name string, v any) error {
	if v == nil { // null is equivalent to a missing key
		return nil
	}
	nothing := isEmptyCollection(v) || slices.ContainsFunc(k.only, func(o any) bool { return o == v })
	switch k.class {
	case silent:
		return nil
	case ignored:
		if !nothing {
			r.warn(name, fmt.Sprintf("%s has no effect: %s", name, k.what))
		}
		return nil
	case refused:
		if nothing {
			return nil
		}
		return fmt.Errorf("%s is refused: %s", name, k.what)
	case renamed:
		r.warn(name, fmt.Sprintf("the key %q is deprecated: %s", name, k.what))
	case supported, conditional:
	}
	if text, ok := v.(string); ok && strings.HasSuffix(name, "_bytes") {
		size, err := userfile.ParseSize(text)
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		v = json.Number(strconv.FormatInt(size, 10))
	}
	if err := assign(k.bind(r.settings), v); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	r.written[name], r.sources[name] = true, r.source
	return nil
}

// isEmptyCollection reports whether a value is an empty list or object, which has no effect.
func isEmptyCollection(v any) bool {
	switch v := v.(type) {
	case []any:
		return len(v) == 0
	case map[string]any:
		return len(v) == 0
	}
	return false
}

func (r *reader) warn(name, text string) {
	if !slices.Contains(r.warnings, text) {
		r.warnings = append(r.warnings, text)
	}
}

var errKind = errors.New("wrong type")

// assign stores the decoded JSON value v in *to, which must have one of the types used in the key
// table.
func assign(to, v any) error {
	switch to := to.(type) {
	case *string, *bool, *int, *time.Duration:
		return scalar(to, v)
	case **string:
		*to = new(string)
		return scalar(*to, v)
	case **bool:
		*to = new(bool)
		return scalar(*to, v)
	case *[]string:
		list, ok := v.([]any)
		if !ok {
			list = []any{v}
		}
		for _, e := range list {
			var s string
			if err := scalar(&s, e); err != nil {
				return err
			}
			*to = append(*to, s)
		}
		return nil
	case *map[string]string:
		return assignMap(to, v, func(e any) (s string, err error) { err = scalar(&s, e); return s, err })
	case *map[string]time.Duration:
		return assignMap(to, v, func(e any) (d time.Duration, err error) { err = scalar(&d, e); return d, err })
	case *[]map[string]any:
		list, ok := objects(v)
		if !ok {
			return fmt.Errorf("%w: expected an object", errKind)
		}
		*to = append(*to, list...)
		return nil
	}
	return errors.New("this key cannot be set")
}

func assignMap[T any](to *map[string]T, v any, one func(any) (T, error)) error {
	blocks, ok := objects(v)
	if !ok {
		return fmt.Errorf("%w: expected an object", errKind)
	}
	if *to == nil {
		*to = map[string]T{}
	}
	for _, m := range blocks {
		for k, e := range m {
			t, err := one(e)
			if err != nil {
				return fmt.Errorf("%s: %w", k, err)
			}
			(*to)[k] = t
		}
	}
	return nil
}

func scalar(to, v any) error {
	switch to := to.(type) {
	case *string:
		s, ok := v.(string)
		if !ok {
			return fmt.Errorf("%w: expected a string", errKind)
		}
		*to = s
	case *bool:
		b, ok := v.(bool)
		if !ok {
			return fmt.Errorf("%w: expected true or false", errKind)
		}
		*to = b
	case *int:
		n, ok := v.(json.Number)
		if text, isText := v.(string); isText { // other tools' templates write ports as strings
			n, ok = json.Number(text), true
		}
		if !ok {
			return fmt.Errorf("%w: expected a number", errKind)
		}
		i, err := n.Int64()
		if err != nil || i > math.MaxInt32 || i < math.MinInt32 {
			return fmt.Errorf("%w: %s is not an integer or is out of range", errKind, n)
		}
		*to = int(i)
	case *time.Duration:
		s, ok := v.(string)
		if !ok {
			return fmt.Errorf(`%w: expected a duration such as "10s"`, errKind)
		}
		d, err := userfile.ParseDuration(s)
		if err != nil {
			return err
		}
		*to = d
	}
	return nil
}
