package fuzztest

import (
	"fmt"
	"math"
	"reflect"
	"strings"
)

// Extremes sets each field reachable from v to every extreme value of its type in turn, and calls
// try with the field's path each time. The argument v must point to a struct and is restored
// afterward. Fields that are added later are therefore covered without changes to any test.
// Unexported fields are skipped, because clients cannot set them.
func Extremes(v any, try func(path string)) {
	visit(reflect.ValueOf(v).Elem(), "", try)
}

func visit(v reflect.Value, path string, try func(string)) {
	with := func(value reflect.Value) {
		before := reflect.New(v.Type()).Elem()
		before.Set(v)
		v.Set(value)
		try(fmt.Sprintf("%s = %.40s", path, fmt.Sprint(value)))
		v.Set(before)
	}
	for _, value := range edges(v.Type()) {
		with(value)
	}
	switch v.Kind() {
	case reflect.Pointer:
		if !v.IsNil() {
			visit(v.Elem(), path, try)
		}
	case reflect.Interface:
		if !v.IsNil() && v.Elem().Kind() == reflect.Pointer {
			visit(v.Elem().Elem(), path, try)
		}
	case reflect.Struct:
		for i := range v.NumField() {
			if f := v.Type().Field(i); f.IsExported() {
				visit(v.Field(i), path+"."+f.Name, try)
			}
		}
	case reflect.Slice:
		if v.Type().Elem().Kind() == reflect.Uint8 {
			return
		}
		if v.Len() > 0 {
			with(reflect.AppendSlice(v.Slice3(0, v.Len(), v.Len()), v)) // duplicate every element
		}
		for i := range v.Len() {
			visit(v.Index(i), fmt.Sprintf("%s[%d]", path, i), try)
		}
	case reflect.Map:
		for _, key := range edges(v.Type().Key()) {
			for _, value := range edges(v.Type().Elem()) {
				m := reflect.MakeMap(v.Type())
				m.SetMapIndex(key, value)
				with(m)
			}
		}
	}
}

// edges returns the extreme values of a type. It returns none for a struct, because visit handles
// the fields.
func edges(t reflect.Type) []reflect.Value {
	var list []any
	switch t.Kind() {
	case reflect.Bool:
		list = []any{false, true}
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		bits := t.Bits()
		most := int64(math.MaxInt64) >> (64 - bits)
		list = []any{-most - 1, -most, int64(-1), int64(0), int64(1), most/2 + 1, most - 1, most}
	case reflect.Uint, reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		bits := t.Bits()
		most := uint64(math.MaxUint64) >> (64 - bits)
		list = []any{uint64(0), uint64(1), most/2 + 1, most - 1, most}
	case reflect.String:
		list = []any{"", "a", "\x00", "\xff", strings.Repeat("\xff", 5000)}
	case reflect.Slice:
		none, empty := reflect.Zero(t), reflect.MakeSlice(t, 0, 0)
		if t.Elem().Kind() != reflect.Uint8 {
			return []reflect.Value{none, empty}
		}
		list = []any{[]byte("a"), []byte{0}, []byte{0xff}, []byte(strings.Repeat("\xff", 5000))}
		return append(converted(list, t), none, empty)
	case reflect.Pointer, reflect.Map, reflect.Interface:
		return []reflect.Value{reflect.Zero(t)}
	}
	return converted(list, t)
}

func converted(list []any, t reflect.Type) []reflect.Value {
	values := make([]reflect.Value, len(list))
	for i := range list {
		values[i] = reflect.ValueOf(list[i]).Convert(t)
	}
	return values
}
