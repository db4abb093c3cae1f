package consulconf

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/consul/agent"
)

// source is a configuration file or the value of an -hcl flag.
type source struct {
	name  string
	lines func() map[string]int // line number of each key, from linesOf
}

// locatedError is an error that already includes its file and line.
type locatedError struct{ error }

func (e locatedError) Unwrap() error { return e.error }

// at adds the file and line of a key to err, unless err already has them or s is nil.
func (s *source) at(key string, err error) error {
	if _, placed := errors.AsType[locatedError](err); placed || s == nil {
		return err
	}
	if line := s.lines()[key]; line > 0 {
		return locatedError{fmt.Errorf("%s: line %d: %w", s.name, line, err)}
	}
	return locatedError{fmt.Errorf("%s: %w", s.name, err)}
}

// locate adds the file and line to an error about the merged settings if the message starts with a
// key name.
func (r *reader) locate(err error) error {
	if err == nil {
		return nil
	}
	key, _, _ := strings.Cut(err.Error(), " ")
	key = strings.TrimSuffix(key, ":")
	return r.sources[key].at(key, err)
}

// file merges one file into the settings. Later values override earlier values, lists are
// concatenated, and maps are merged.
func (r *reader) file(name, format string, data []byte) error {
	read := fromJSON
	if format == "hcl" {
		read = fromHCL
	}
	top, notes, err := read(data)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	if r.inspected != nil {
		r.collect("", top, name, linesOf(format, data))
		return nil
	}
	if format != "hcl" {
		r.replacedACL(name, data)
	}
	if len(top) == 0 && !bytes.HasPrefix(bytes.TrimSpace(data), []byte("{")) { // {} is a common placeholder
		notes = append(notes, "the configuration file is empty")
	}
	if line := notUTF8(data); line > 0 { // encoding/json silently replaces invalid UTF-8
		notes = append(notes, fmt.Sprintf("line %d: invalid UTF-8 is replaced with \ufffd: save the file as UTF-8", line))
	}
	for _, note := range notes[:min(len(notes), maxNotes)] {
		r.warn("", name+": "+note)
	}
	if len(notes) > maxNotes {
		r.warn("", fmt.Sprintf("%s: %d more warnings are not shown", name, len(notes)-maxNotes))
	}
	r.source = &source{name, sync.OnceValue(func() map[string]int { return linesOf(format, data) })}
	defer func() { r.source = nil }()
	return errors.Join(slices.Concat(r.checkDefinitions(top), r.applyObject("", top))...)
}

const maxNotes = 100

func duplicateKeyWarning(line int, key string) string {
	return fmt.Sprintf("line %d: the key %s is set twice: the last value is used", line, key)
}

// notUTF8 returns the number of the first line that is not valid UTF-8, or 0 if there is none.
func notUTF8(data []byte) int {
	n := 0
	for line := range bytes.Lines(data) {
		if n++; !utf8.Valid(line) {
			return n
		}
	}
	return 0
}

func fromJSON(data []byte) (top map[string]any, notes []string, err error) {
	if len(bytes.TrimSpace(data)) == 0 {
		return nil, nil, nil // an empty file has no settings
	}
	repeated, err := userfile.CheckJSON(data)
	if err != nil {
		return nil, nil, err
	}
	for _, key := range repeated {
		notes = append(notes, duplicateKeyWarning(key.Line, key.Path))
	}
	dec := json.NewDecoder(bytes.NewReader(data))
	dec.UseNumber()
	if dec.Decode(&top) != nil {
		return nil, nil, errors.New(`line 1: expected one object, such as {"datacenter": "dc1"}`)
	}
	return top, notes, nil
}

// checkDefinitions type-checks the services and checks in a file while their line numbers are still
// available.
func (r *reader) checkDefinitions(top map[string]any) (errs []error) {
	for _, key := range slices.Sorted(maps.Keys(top)) {
		name := strings.ToLower(key)
		t := map[string]reflect.Type{"service": reflect.TypeFor[agent.ServiceDefinition](), "check": reflect.TypeFor[agent.CheckDefinition]()}[strings.TrimSuffix(name, "s")]
		if t == nil {
			continue
		}
		blocks, _ := objects(top[key])
		for i, m := range blocks {
			_, err := r.durations(m, t, "")
			if err == nil {
				err = decodeDefinition(m, reflect.New(t).Interface())
			}
			if err != nil {
				errs = append(errs, r.source.at(nthObject(name+".", i), fmt.Errorf("%s %s: %w", strings.TrimSuffix(name, "s"), describeDefinition(i, m), err)))
			}
		}
	}
	return errs
}

// nthObject returns the key under which linesOf records the line of the nth object (counting from
// 0) with the given prefix.
func nthObject(prefix string, n int) string { return fmt.Sprintf("%s#%d", prefix, n) }

// recordObjectLine records the line on which an object starts.
func recordObjectLine(lines map[string]int, prefix string, line int) {
	count := prefix + "#"
	lines[nthObject(prefix, lines[count])] = line
	lines[count]++
}

// durations rewrites the durations in a definition to the HTTP API's syntax, which has no unit for
// days.
func (r *reader) durations(v any, t reflect.Type, key string) (_ any, err error) {
	for t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice {
		t = t.Elem()
	}
	isDuration := t == reflect.TypeFor[agent.Duration]()
	switch v := v.(type) {
	case []any:
		for i := 0; i < len(v) && err == nil; i++ {
			v[i], err = r.durations(v[i], t, key)
		}
	case map[string]any:
		for _, k := range slices.Sorted(maps.Keys(v)) {
			if t.Kind() == reflect.Struct && err == nil {
				v[k], err = r.durations(v[k], fieldType(t, k), k)
			}
		}
	case string:
		if isDuration && v != "" {
			d, err := userfile.ParseDuration(v)
			if err != nil {
				return v, fmt.Errorf("%s: %w", key, err)
			}
			return d.String(), nil
		}
	case json.Number:
		if n, _ := v.Float64(); isDuration && n > 0 && n < float64(time.Millisecond) {
			r.warn("", fmt.Sprintf(`%s: %s: a number without a unit means nanoseconds: write "%ss" for seconds`, r.source.name, key, v))
		}
	}
	return v, err
}
