package consulconf

import (
	"bytes"
	"encoding/json"
	"strconv"
	"strings"

	"github.com/hashicorp/hcl"
	"github.com/hashicorp/hcl/hcl/ast"
)

// Setting is the value of a key and the location where it was last set.
type Setting struct {
	Value any    // a string, a bool, a json.Number, or a list of them
	File  string // empty if set by a flag
	Line  int
	Arg   int // index of the flag in the arguments

	Unknown bool // Consul refuses to start with this key
}

// Inspect returns the settings that `consul agent` would have with these arguments, indexed by
// dotted key name. The settings are not validated, so that callers can examine the configuration of
// any Consul release. Service and check definitions are omitted. Only the ReadFile, ReadDir and
// Format options are used. Inspect returns an error if a file cannot be read.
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
		case "identity", "seal-kek":
			f.key = "-" + name // no file can set it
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

// collect adds the settings in object under the key prefix. Later values override earlier values,
// and lists are concatenated.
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

// known reports whether name is a key or group in the table, or is covered by a wildcard entry.
func (r *reader) known(name string) bool {
	if _, ok := r.keys[name]; ok || r.isGroup(name) {
		return true
	}
	for i := strings.LastIndexByte(name, '.'); i > 0; i = strings.LastIndexByte(name[:i], '.') {
		if _, ok := r.keys[name[:i]+".*"]; ok {
			return true
		}
		if k, ok := r.keys[name[:i]]; ok && k.name == name[:i] { // a map with user-defined keys
			return true
		}
	}
	return false
}

// linesOf returns the line number of each key in a syntactically valid file. For a repeated key, it
// returns the last occurrence.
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
		recordObjectLine(lines, prefix, n.Pos().Line)
		hclLines(prefix, n.List, lines)
	case *ast.ListType:
		for _, e := range n.List {
			hclLines(prefix, e, lines)
		}
	}
}

// lineCounter converts increasing byte offsets to line numbers.
type lineCounter struct {
	data       []byte
	seen, line int
}

func (c *lineCounter) at(offset int64) int {
	c.line += bytes.Count(c.data[c.seen:offset], []byte("\n"))
	c.seen = int(offset)
	return c.line
}

// jsonLines reads one value and records the line numbers of its keys.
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
		recordObjectLine(lines, prefix, count.at(dec.InputOffset()))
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
