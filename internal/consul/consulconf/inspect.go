package consulconf

import (
	"bytes"
	"encoding/json"
	"strconv"
	"strings"

	"github.com/hashicorp/hcl"
	"github.com/hashicorp/hcl/hcl/ast"
)

// Setting is the value of one key, and where it was set last.
type Setting struct {
	Value any    // a string, a bool, a json.Number, or a list of them
	File  string // empty: by a flag
	Line  int
	Arg   int // the index of the argument with the flag

	Unknown bool // Consul refuses to start with this key
}

// Inspect returns the settings of `consul agent` with these arguments, by the names of the keys with dots between them. It judges nothing: it is
// for somebody who looks at the configuration of an agent of any release. Definitions of services and checks are left out. Of o only ReadFile,
// ReadDir and Format are used. An error means that a file cannot be read.
func Inspect(args []string, o Options) (map[string]Setting, error) {
	r := newReader()
	r.inspected = map[string]Setting{}
	known := map[string]flagSpec{}
	for _, f := range flags() {
		known[f.name] = f
	}
	byFlag := map[string]Setting{}
	var paths, fragments []string
	for i := 0; i < len(args); i++ {
		name, ok := strings.CutPrefix(args[i], "-")
		if !ok {
			continue
		}
		name, text, hasValue := strings.Cut(strings.TrimPrefix(name, "-"), "=")
		f, ok := known[name]
		at := i
		if !hasValue && !f.on && i+1 < len(args) && (ok || !strings.HasPrefix(args[i+1], "-")) {
			i++
			text = args[i]
		}
		switch name {
		case "config-file", "config-dir":
			paths = append(paths, text)
		case "config-format":
			o.Format = text
		case "hcl":
			fragments = append(fragments, text)
		case "dev":
			f.key = "dev"
		}
		if f.key == "" {
			continue
		}
		var value any = text
		if f.on {
			b, err := strconv.ParseBool(text)
			value = b || err != nil
		}
		byFlag[f.key] = Setting{Value: value, Arg: at}
	}
	if err := r.paths(paths, o); err != nil {
		return r.inspected, err
	}
	for _, text := range fragments {
		if err := r.file("-hcl", "hcl", []byte(text)); err != nil {
			return r.inspected, err
		}
	}
	for key, s := range byFlag {
		r.inspected[key] = s
	}
	return r.inspected, nil
}

// collect adds the settings of an object, whose own key is prefix: later values win, lists are joined.
func (r *reader) collect(prefix string, object map[string]any, file string, lines map[string]int) {
	for k, v := range object {
		name := prefix + strings.ToLower(k)
		switch name {
		case "service", "services", "check", "checks", "watches", "config_entries":
			continue
		}
		if v == nil {
			continue
		}
		if blocks, ok := objects(v); ok && len(blocks) > 0 {
			for _, b := range blocks {
				r.collect(name+".", b, file, lines)
			}
			continue
		}
		if list, ok := v.([]any); ok {
			before, _ := r.inspected[name].Value.([]any)
			v = append(before[:len(before):len(before)], list...)
		}
		r.inspected[name] = Setting{Value: v, File: file, Line: lines[name], Unknown: !r.known(name)}
	}
}

// known reports whether the table has a key, or a group with all its keys.
func (r *reader) known(name string) bool {
	if _, ok := r.keys[name]; ok || r.isGroup(name) {
		return true
	}
	for i := strings.LastIndexByte(name, '.'); i > 0; i = strings.LastIndexByte(name[:i], '.') {
		if _, ok := r.keys[name[:i]+".*"]; ok {
			return true
		}
		if k, ok := r.keys[name[:i]]; ok && k.name == name[:i] { // a map with keys of the user
			return true
		}
	}
	return false
}

// linesOf returns the line of each key of a file that can be parsed. If a key occurs several times, it is the last one.
func linesOf(format string, data []byte) map[string]int {
	lines := map[string]int{}
	if format == "hcl" {
		if file, err := hcl.ParseBytes(data); err == nil {
			hclLines("", file.Node, lines)
		}
		return lines
	}
	dec := json.NewDecoder(bytes.NewReader(data))
	jsonLines(dec, &lineCounter{data: data, line: 1}, "", lines)
	return lines
}

func hclLines(prefix string, n ast.Node, lines map[string]int) {
	switch n := n.(type) {
	case *ast.ObjectList:
		for _, item := range n.Items {
			name := prefix
			for _, k := range item.Keys {
				name += strings.ToLower(hclKey(k))
				lines[name] = k.Pos().Line
				name += "."
			}
			hclLines(name, item.Val, lines)
		}
	case *ast.ObjectType:
		noteObject(lines, prefix, n.Pos().Line)
		hclLines(prefix, n.List, lines)
	case *ast.ListType:
		for _, e := range n.List {
			hclLines(prefix, e, lines)
		}
	}
}

// lineCounter counts the lines up to offsets that only grow.
type lineCounter struct {
	data       []byte
	seen, line int
}

func (c *lineCounter) at(offset int64) int {
	c.line += bytes.Count(c.data[c.seen:offset], []byte("\n"))
	c.seen = int(offset)
	return c.line
}

// jsonLines reads one value and notes the lines of the keys in it.
func jsonLines(dec *json.Decoder, count *lineCounter, prefix string, lines map[string]int) {
	t, err := dec.Token()
	if err != nil {
		return
	}
	open, ok := t.(json.Delim)
	if !ok {
		return
	}
	if open == '{' {
		noteObject(lines, prefix, count.at(dec.InputOffset()))
	}
	for dec.More() {
		name := prefix
		if open == '{' {
			k, err := dec.Token()
			if err != nil {
				return
			}
			key, _ := k.(string)
			name += strings.ToLower(key)
			lines[name] = count.at(dec.InputOffset())
			name += "."
		}
		before := dec.InputOffset()
		jsonLines(dec, count, name, lines)
		if dec.InputOffset() == before {
			return
		}
	}
	_, _ = dec.Token()
}
