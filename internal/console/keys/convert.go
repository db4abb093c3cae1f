package keys

import (
	"bytes"
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v4"
)

// The conversions keep the order of keys and the digits of numbers, and fail rather than change a value.

// needsQuotes matches all strings that YAML 1.1 or 1.2 could read as another type.
var needsQuotes = regexp.MustCompile(`(?i)^([^\pL/]|(y|n|yes|no|on|off|true|false|null|)$)|[\n\x{85}\x{2028}\x{2029}]`)

// yamlNumber matches the numbers of YAML 1.2. The parser takes those that overflow for strings.
var yamlNumber = regexp.MustCompile(`^(0x[\da-fA-F]+|0o[0-7]+|[-+]?(\.\d+|\d+(\.\d*)?)([eE][-+]?\d+)?)$`)

// bareTag matches the tag "!", which makes a scalar a string. The node's style does not show it.
var bareTag = regexp.MustCompile(`(^|[\s\[{,:])!(<!>|\s|$)`)

// toYAML converts the next value of valid JSON, or returns nil.
func toYAML(dec *json.Decoder) *yaml.Node {
	token, _ := dec.Token()
	n := &yaml.Node{Kind: yaml.ScalarNode, Value: fmt.Sprint(token)}
	switch v := token.(type) {
	case nil:
		n.Value = "null"
	case string:
		if strings.ContainsRune(v, utf8.RuneError) { // the decoder replaces unpaired surrogates
			return nil
		} else if needsQuotes.MatchString(v) {
			n.Style = yaml.DoubleQuotedStyle
		}
	case json.Number:
		if strings.ContainsAny(n.Value, "eE") { // YAML 1.1 reads 1e3 as a string
			n.Tag, n.Style = "!!float", yaml.TaggedStyle
		}
	case json.Delim:
		if n.Kind = yaml.SequenceNode; v == '{' {
			n.Kind = yaml.MappingNode
		}
		for dec.More() {
			child := toYAML(dec)
			if child == nil {
				return nil
			}
			n.Content = append(n.Content, child)
		}
		dec.Token() // the closing bracket
	}
	return n
}

// toJSON converts YAML 1.2. It fails for tags, merges, and numbers that JSON cannot spell, such as 0755.
func toJSON(b *bytes.Buffer, n *yaml.Node) bool {
	switch tag := n.ShortTag(); {
	case n.Style&yaml.TaggedStyle != 0, n.Kind == yaml.AliasNode:
		return false
	case n.Kind != yaml.ScalarNode:
		marks := "[,,]"
		if n.Kind == yaml.MappingNode {
			marks = "{,:}"
		}
		b.WriteByte(marks[0])
		for i, child := range n.Content {
			if i > 0 {
				b.WriteByte(marks[1+i%2])
			}
			start, isKey := b.Len(), n.Kind == yaml.MappingNode && i%2 == 0
			if !toJSON(b, child) || isKey && b.Bytes()[start] != '"' {
				return false
			}
		}
		b.WriteByte(marks[3])
	case tag == "!!null":
		b.WriteString("null")
	case tag == "!!bool":
		b.WriteString(strings.ToLower(n.Value))
	case n.Style == 0 && json.Valid([]byte(n.Value)): // a number
		b.WriteString(n.Value)
	case n.Style == 0 && yamlNumber.MatchString(n.Value):
		return false
	case tag == "!!str", tag == "!!timestamp":
		enc := json.NewEncoder(b)
		enc.SetEscapeHTML(false)
		return enc.Encode(n.Value) == nil
	default:
		return false
	}
	return true
}
