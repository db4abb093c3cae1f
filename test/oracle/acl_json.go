package main

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
)

// object is a decoded JSON object.
type object = map[string]any

// decode decodes a response so that equivalent responses are deeply equal. Empty lists, empty
// objects and nulls are removed, and lists of objects are sorted. Other text is returned as it is.
func decode(body []byte) any {
	var v any
	if json.Unmarshal(body, &v) != nil && len(body) > 0 {
		return string(body)
	}
	return tidy(v)
}

func tidy(v any) any {
	switch v := v.(type) {
	case object:
		delete(v, "LastUsedTime") // it changes in the background
		for name, field := range v {
			if v[name] = tidy(field); v[name] == nil {
				delete(v, name)
			}
		}
		if len(v) == 0 {
			return nil
		}
	case []any:
		if len(v) == 0 {
			return nil
		}
		for i := range v {
			v[i] = tidy(v[i])
		}
		slices.SortStableFunc(v, func(a, b any) int { return strings.Compare(sortKey(a), sortKey(b)) })
	}
	return v
}

// sortKey orders the lists whose order is not defined: members, the services of a node, and the
// results of agent/health/service with their checks.
func sortKey(v any) string {
	if at(v, "AggregatedStatus") != nil {
		return str(v, "Service", "ID")
	}
	return str(v, "ID") + str(v, "Name") + str(v, "CheckID")
}

// at returns the value at a path of field names, or nil.
func at(v any, path ...string) any {
	for _, name := range path {
		o, _ := v.(object)
		v = o[name]
	}
	return v
}

func str(v any, path ...string) string { s, _ := at(v, path...).(string); return s }

// elements returns the elements of a list, or the values of an object in the order of their names.
func elements(v any) []any {
	list, _ := v.([]any)
	if o, ok := v.(object); ok {
		for _, name := range sortedNames(o) {
			list = append(list, o[name])
		}
	}
	return list
}

// only returns the elements of a list or the fields of an object that ok accepts, or nil if there
// are none. It does not modify v.
func only(v any, ok func(any) bool) any {
	switch v := v.(type) {
	case []any:
		if kept := slices.DeleteFunc(slices.Clone(v), func(e any) bool { return !ok(e) }); len(kept) > 0 {
			return kept
		}
	case object:
		kept := maps.Clone(v)
		if maps.DeleteFunc(kept, func(_ string, e any) bool { return !ok(e) }); len(kept) > 0 {
			return kept
		}
	}
	return nil
}

// each applies f to the elements of a list, and returns any other value as it is.
func each(v any, f func(any) any) any {
	list, ok := v.([]any)
	if !ok {
		return v
	}
	mapped := make([]any, len(list))
	for i, e := range list {
		mapped[i] = f(e)
	}
	return mapped
}

// with returns a copy of the object v in which a field is replaced, or removed if value is nil.
func with(v any, name string, value any) any {
	o, ok := v.(object)
	if !ok {
		return v
	}
	o = maps.Clone(o)
	if o[name] = value; value == nil {
		delete(o, name)
	}
	return o
}

func encode(v any) string {
	text, err := json.Marshal(v)
	if err != nil {
		return err.Error()
	}
	return string(text)
}

// serviceNames returns the names in a response of catalog/services, whose tags are all empty.
func serviceNames(body []byte) any {
	var tags object
	if json.Unmarshal(body, &tags) != nil {
		return string(body)
	}
	var names []any
	for _, name := range sortedNames(tags) {
		names = append(names, name)
	}
	return tidy(names)
}
