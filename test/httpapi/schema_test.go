package httpapi

import (
	"cmp"
	"encoding"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"math"
	"path"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// schema is a Schema Object of OpenAPI 3.0.
type schema struct {
	Ref         string             `yaml:"$ref,omitempty"`
	AllOf       []*schema          `yaml:"allOf,omitempty"`
	Type        string             `yaml:",omitempty"`
	Format      string             `yaml:",omitempty"`
	Pattern     string             `yaml:",omitempty"`
	Minimum     *int               `yaml:",omitempty"`
	Nullable    bool               `yaml:",omitempty"`
	Enum        []bool             `yaml:",omitempty"`
	Default     any                `yaml:",omitempty"`
	Description string             `yaml:",omitempty"`
	Required    []string           `yaml:",omitempty,flow"`
	Items       *schema            `yaml:",omitempty"`
	Properties  map[string]*schema `yaml:",omitempty"`
	Values      *schema            `yaml:"additionalProperties,omitempty"`
}

const refPrefix = "#/components/schemas/"

// schemas derives schemas from Go types, by the rules of encoding/json.
type schemas struct {
	named map[string]*schema
	// inRequest is set while the types of requests are added. Their fields are never required, because
	// the server reads a missing field as its zero value.
	inRequest bool
	sources   map[string]source // by directory
}

func (g *schemas) of(t reflect.Type) *schema {
	switch pointer := reflect.PointerTo(t); {
	case t == reflect.TypeFor[time.Time]():
		return &schema{Type: "string", Format: "date-time"}
	case t.String() == "tlog.Hash":
		return &schema{Type: "string", Format: "byte"}
	case t == reflect.TypeFor[json.RawMessage]():
		return &schema{}
	case pointer.Implements(reflect.TypeFor[json.Marshaler]()):
		panic(fmt.Sprint("add the JSON form of ", t, " to schemas.of"))
	case pointer.Implements(reflect.TypeFor[encoding.TextMarshaler]()):
		return &schema{Type: "string", Description: map[string]string{
			"certs.Duration": "A duration, such as 12h or 90d.", "netip.Prefix": "A network, such as 10.0.0.0/8.",
		}[t.String()]}
	}
	switch zero := reflect.Zero(t); {
	case t.Kind() == reflect.Bool:
		return &schema{Type: "boolean"}
	case t.Kind() == reflect.String && g.source(t).constants[t.Name()] != nil: // not an enum, because releases add values
		return &schema{Type: "string", Description: "Known values: " + strings.Join(g.source(t).constants[t.Name()], ", ") + "."}
	case t.Kind() == reflect.String:
		return &schema{Type: "string"}
	case t == reflect.TypeFor[time.Duration]():
		return &schema{Type: "integer", Format: "int64", Description: "In nanoseconds."}
	case zero.CanInt():
		return &schema{Type: "integer", Format: "int64"}
	case zero.CanUint():
		return &schema{Type: "integer", Format: fmt.Sprint("uint", t.Bits()), Minimum: new(0)}
	case zero.CanFloat():
		return &schema{Type: "number", Format: "double"}
	case t.Kind() == reflect.Pointer:
		return g.of(t.Elem())
	case t.Kind() == reflect.Slice && t.Elem().Kind() == reflect.Uint8:
		return &schema{Type: "string", Format: "byte"}
	case t.Kind() == reflect.Slice, t.Kind() == reflect.Array:
		return &schema{Type: "array", Items: g.of(t.Elem())}
	case t.Kind() == reflect.Map:
		return &schema{Type: "object", Values: g.of(t.Elem())}
	case t.Kind() == reflect.Struct:
		return g.object(t)
	}
	panic(fmt.Sprint("add the JSON form of ", t, " to schemas.of"))
}

func (g *schemas) object(t reflect.Type) *schema {
	s := &schema{Type: "object", Properties: map[string]*schema{}}
	if t.Name() == "" {
		g.addFields(s, t, g.inRequest)
		return s
	}
	name := strings.TrimSuffix(path.Base(t.PkgPath()), "types") + "." + t.Name()
	if name == "pki.DeniedMember" { // generated clients have the released name
		name = "pki.KeptOut"
	}
	if g.named[name] == nil {
		g.named[name] = s
		g.addFields(s, t, g.inRequest)
	}
	return &schema{Ref: refPrefix + name}
}

// addFields adds the fields of t, and then the fields of its embedded structs that are not hidden.
func (g *schemas) addFields(s *schema, t reflect.Type, optional bool) {
	for f := range t.Fields() {
		tag := strings.Split(f.Tag.Get("json"), ",")
		name, kind := cmp.Or(tag[0], f.Name), f.Type.Kind()
		switch embedded := f.Anonymous && tag[0] == ""; {
		case embedded && kind == reflect.Pointer:
			defer g.addFields(s, f.Type.Elem(), true)
		case embedded && kind == reflect.Struct:
			defer g.addFields(s, f.Type, optional)
		case f.IsExported() && name != "-" && s.Properties[name] == nil:
			p := g.of(f.Type)
			if slices.Contains(tag[1:], "string") {
				p = &schema{Type: "string", Pattern: "^-?[0-9]+$"}
			}
			always := !slices.Contains(tag[1:], "omitzero") && (!slices.Contains(tag[1:], "omitempty") || kind == reflect.Struct)
			if always && !optional {
				s.Required = append(s.Required, name)
			}
			if nullable := always && (kind == reflect.Slice || kind == reflect.Map || kind == reflect.Pointer); p.Ref == "" {
				p.Nullable, p.Description = nullable, strings.TrimSpace(g.comment(t, f)+" "+p.Description)
			} else if nullable {
				p = &schema{Type: "object", AllOf: []*schema{p}, Nullable: true}
			}
			s.Properties[name] = p
		}
	}
}

// source is what reflection cannot tell about a package.
type source struct {
	comments  map[string]string   // by TYPE.FIELD
	constants map[string][]string // by type
}

// comment returns the comment of a field of t, which may belong to an embedded struct.
func (g *schemas) comment(t reflect.Type, f reflect.StructField) string {
	if len(f.Index) > 1 {
		t = t.FieldByIndex(f.Index[:len(f.Index)-1]).Type
	}
	return g.source(t).comments[t.Name()+"."+f.Name]
}

func (g *schemas) source(t reflect.Type) source {
	dir, ours := strings.CutPrefix(t.PkgPath(), "holdfast.dev/holdfast/")
	if s, ok := g.sources[dir]; ok || !ours {
		return s
	}
	s := source{map[string]string{}, map[string][]string{}}
	files, _ := filepath.Glob(filepath.Join("../..", dir, "*.go")) // the pattern is valid
	for _, name := range slices.DeleteFunc(files, func(name string) bool { return strings.HasSuffix(name, "_test.go") }) {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ParseComments)
		if err != nil {
			panic(err)
		}
		for node := range ast.Preorder(file) {
			s.add(node)
		}
	}
	g.sources[dir] = s
	return s
}

func (s source) add(node ast.Node) {
	switch node := node.(type) {
	case *ast.ValueSpec:
		if name, ok := node.Type.(*ast.Ident); ok && len(node.Values) == 1 {
			if value, ok := node.Values[0].(*ast.BasicLit); ok {
				s.constants[name.Name] = append(s.constants[name.Name], value.Value)
			}
		}
	case *ast.TypeSpec:
		if t, ok := node.Type.(*ast.StructType); ok {
			for _, f := range t.Fields.List {
				if text := strings.Join(strings.Fields(f.Doc.Text()+f.Comment.Text()), " "); text != "" && len(f.Names) > 0 {
					s.comments[node.Name.Name+"."+f.Names[0].Name] = strings.TrimSuffix(text, ".") + "."
				}
			}
		}
	}
}

// check returns an error if v does not conform to s, or has a field that s does not describe.
func (g *schemas) check(s *schema, at string, v any) (err error) {
	switch {
	case v == nil && s.Nullable:
		return nil
	case s.AllOf != nil:
		return g.check(s.AllOf[0], at, v)
	case s.Ref != "":
		return g.check(g.named[strings.TrimPrefix(s.Ref, refPrefix)], at, v)
	case s.Type == "":
		return nil
	}
	var ok bool
	switch v := v.(type) {
	case bool:
		ok = s.Type == "boolean"
	case float64:
		ok = s.Type == "number" || s.Type == "integer" && v == math.Trunc(v) && (s.Minimum == nil || v >= 0)
	case string:
		_, timeErr := time.Parse(time.RFC3339, v)
		_, byteErr := base64.StdEncoding.DecodeString(v)
		ok = s.Type == "string" && (s.Format != "date-time" || timeErr == nil) && (s.Format != "byte" || byteErr == nil)
	case []any:
		if ok = s.Type == "array"; ok {
			for _, item := range v {
				err = cmp.Or(err, g.check(s.Items, at+"[]", item))
			}
		}
	case map[string]any:
		ok = s.Type == "object"
		for name, value := range v {
			err = cmp.Or(err, g.check(cmp.Or(s.Properties[name], s.Values, &schema{Type: "no such field"}), at+"."+name, value))
		}
		for _, name := range s.Required {
			if _, present := v[name]; !present {
				return fmt.Errorf("%s lacks the required field %s", at, name)
			}
		}
	}
	if !ok {
		return fmt.Errorf("%s is %v, want %s %s", at, v, s.Type, s.Format)
	}
	return err
}

func TestSchemasAcceptOnlyWhatJSONEncodes(t *testing.T) {
	type inner struct{ Count uint32 }
	type outer struct {
		inner
		ID    uint64   `json:"id,string"`
		Names []string `json:"names"`
		Data  []byte   `json:"data,omitempty"`
		Query string   `json:"-"`
	}
	g := &schemas{named: map[string]*schema{}, sources: map[string]source{}}
	for text, want := range map[string]bool{
		`{"Count":1,"id":"7","names":null}`:                true,
		`{"Count":1,"id":"7","names":["a"],"data":"YQ=="}`: true,
		`{"Count":-1,"id":"7","names":null}`:               false,
		`{"Count":1,"id":7,"names":null}`:                  false,
		`{"Count":1,"id":"7","names":[1]}`:                 false,
		`{"Count":1,"id":"7"}`:                             false,
		`{"Count":1,"id":"7","names":null,"data":null}`:    false,
		`{"Count":1,"id":"7","names":null,"data":"?"}`:     false,
		`{"Count":1,"id":"7","names":null,"Query":""}`:     false,
	} {
		var v any
		testkit.Check(t, json.Unmarshal([]byte(text), &v))
		if err := g.check(g.of(reflect.TypeOf(outer{inner: inner{}})), "body", v); (err == nil) != want {
			t.Errorf("%s: got the error %v, want valid = %v", text, err, want)
		}
	}
}
