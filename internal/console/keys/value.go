package keys

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"slices"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v4"

	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/console/web"
)

const (
	previewBytes = 90
	// maxConverted is the size up to which a value is offered in another format.
	maxConverted = 256 << 10
	// maxNesting limits converted values, because indentation grows with the square of the depth.
	maxNesting = 64
)

// isText reports whether s is UTF-8 without control characters other than white space.
func isText(s string) bool {
	return utf8.ValidString(s) && !strings.ContainsFunc(s, func(r rune) bool { return r < ' ' && r != '\n' && r != '\r' && r != '\t' || r == 0x7f })
}

// preview is what a table shows of a value. Text is empty for a secret.
type preview struct {
	Text           string
	Object         *object
	Masked, Binary bool
}

func previewOf(e entry) preview {
	p := preview{Object: objectOf(e.Key, e.Value), Masked: looksSecret(e.Key, e.Value), Binary: !isText(e.Value)}
	if !p.Masked && !p.Binary && p.Object == nil {
		p.Text = oneLine(e.Value)
	}
	return p
}

func oneLine(s string) string {
	return web.Shorten(previewBytes, strings.Join(strings.Fields(web.Shorten(8*previewBytes, s)), " "))
}

// focus moves the preview to the first match of a query in lower case.
func (p *preview) focus(value, query string) {
	const lead = 24
	if at := min(strings.Index(strings.ToLower(value), query), len(value)); p.Text != "" && at > lead {
		p.Text = "…" + oneLine(value[len(web.Truncate(value, at-lead)):])
	}
}

// The formats in which a value can be shown.
const (
	asText   = "Text"
	asJSON   = "JSON"
	asYAML   = "YAML"
	asFields = "Fields" // of a protobuf message
	asHex    = "Hex"
)

// document is a value together with the formats that suit it.
type document struct {
	value   string
	formats []string // the first is the default
	json    []byte
	yaml    *yaml.Node // converted from JSON
	fields  []protoField
}

func documentOf(value string) document {
	d := document{value: value, formats: []string{asText, asHex}}
	message, isProtobuf := strings.CutPrefix(value, protobufMagic)
	switch small := len(value) <= maxConverted; {
	case isProtobuf && small:
		d.formats = []string{asHex, asText}
		if fields, ok := fieldsOf([]byte(message)); ok {
			d.fields, d.formats = fields, []string{asFields, asText, asHex}
		}
	case !isText(value):
		d.formats = []string{asHex, asText}
	case !small:
	case json.Valid([]byte(value)):
		if isCollection([]byte(value)) {
			d.json, d.formats = []byte(value), []string{asJSON, asText, asHex}
			dec := json.NewDecoder(strings.NewReader(value))
			dec.UseNumber()
			if d.yaml = toYAML(dec); d.yaml != nil {
				d.formats = slices.Insert(d.formats, 1, asYAML)
			}
		}
	case strings.Contains(value, "&") && strings.Contains(value, "*"), strings.Contains(value, "\n---"):
		// YAML aliases can expand without bound, and JSON cannot hold several documents.
	case bareTag.MatchString(value):
	default:
		var b bytes.Buffer
		docs, err := userfile.YAML([]byte(value))
		// A document in flow style is probably broken JSON, which a conversion would hide.
		if err == nil && len(docs) == 1 && docs[0].Style&yaml.FlowStyle == 0 && toJSON(&b, docs[0]) && isCollection(b.Bytes()) {
			d.json, d.formats = b.Bytes(), []string{asYAML, asJSON, asText, asHex}
		}
	}
	return d
}

// isCollection reports whether valid JSON is an object or an array within maxNesting.
func isCollection(text []byte) bool {
	depth, deepest, quoted := 0, 0, false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '\\':
			i++
		case c == '"':
			quoted = !quoted
		case quoted:
		case c == '{' || c == '[':
			depth++
			deepest = max(deepest, depth)
		case c == '}' || c == ']':
			depth--
		}
	}
	return deepest > 0 && deepest <= maxNesting
}

// choose returns the wanted format if it suits the value, and otherwise the default.
func (d document) choose(wanted string) string {
	return d.formats[max(slices.Index(d.formats, wanted), 0)]
}

// render returns about limit bytes of the value in one of its formats, and whether more follows.
func (d document) render(format string, limit int) (text string, more bool) {
	switch text = d.value; {
	case format == asHex:
		n := min(len(text), limit/4) // a dump needs five characters for each byte
		return hex.Dump([]byte(text[:n])), n < len(text)
	case format == asFields:
		var b strings.Builder
		outline(&b, d.fields, "envelope", 0)
		text = b.String()
	case format == asJSON:
		var b bytes.Buffer
		if json.Indent(&b, d.json, "", "  ") == nil {
			text = b.String()
		}
	case format == asYAML && d.yaml != nil:
		if b, err := userfile.FormatYAML(d.yaml); err == nil {
			text = string(b)
		}
	}
	return web.Truncate(text, limit), len(text) > limit
}
