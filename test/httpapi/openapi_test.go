package httpapi

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

const openAPIHead = `# Generated from internal/api by: make docs
openapi: 3.0.3
info:
  title: Holdfast HTTP API
  version: "1"
  description: >-
    The admin API and the public port of Holdfast. The client port of "holdfast server" requires a
    TLS client certificate, for which OpenAPI 3.0 has no security scheme. See http-api.md.
servers:
  - {url: "https://localhost:2379", description: the client port}
`

type object = map[string]any

// route is a route of the table with its schemas.
type route struct {
	*api.Spec
	http.Handler           // nil; it lets a ServeMux find the route of a request
	body, response *schema // body is nil if the server reads none
}

// table is the route table, sorted by path.
type table struct {
	schemas
	routes  []*route
	problem *schema
	mux     http.ServeMux
}

func newTable() *table {
	d := &table{schemas: schemas{named: map[string]*schema{}, sources: map[string]source{}, inRequest: true}}
	for _, spec := range api.Routes() {
		r := &route{Spec: spec, response: &schema{Type: "string", Format: "binary"}}
		if r.HasBody() {
			r.body = d.of(r.Request)
		}
		d.mux.Handle(r.Pattern(), r)
		d.routes = append(d.routes, r)
	}
	slices.SortFunc(d.routes, func(a, b *route) int { return cmp.Or(cmp.Compare(a.Path, b.Path), cmp.Compare(a.Method, b.Method)) })
	d.inRequest = false
	problem := reflect.TypeFor[admintypes.Problem]()
	d.problem = d.of(problem)
	for _, r := range d.routes {
		if r.Response != reflect.TypeFor[api.Raw]() {
			r.response = d.of(r.Response)
		}
		if r.Modes == api.Standby {
			r.response = &schema{Type: "object", Description: "Contains either a value or an error.", Properties: map[string]*schema{"value": r.response}}
			d.addFields(r.response, problem, true)
		}
	}
	return d
}

// find returns the route of a request, or nil.
func (d *table) find(s step) *route {
	handler, _ := d.mux.Handler(httptest.NewRequest(s.method, s.absolutePath(), nil))
	r, _ := handler.(*route)
	return r
}

// checkResponse returns an error if the OpenAPI document does not describe a response.
func (d *table) checkResponse(s step, got response) error {
	r := d.find(s)
	if r == nil {
		return nil
	}
	want := d.problem
	media, _, _ := strings.Cut(got.header.Get("Content-Type"), ";")
	if got.status == http.StatusOK {
		if want = r.response; media != r.MediaType {
			return fmt.Errorf("the media type is %s, want %s", media, r.MediaType)
		}
	}
	if media != "application/json" || s.method == "HEAD" {
		return nil
	}
	var v any
	if err := json.Unmarshal(got.body, &v); err != nil {
		return err
	}
	return d.check(want, "the response", v)
}

func content(media string, s *schema) object { return object{media: object{"schema": s}} }

func (d *table) operation(r *route) object {
	success := object{"description": "The request succeeded.", "content": content(r.MediaType, r.response)}
	responses, parameters := object{"200": success, "default": object{"$ref": "#/components/responses/Error"}}, d.parameters(r)
	op := object{"operationId": r.Name, "summary": r.Summary, "description": r.access(), "tags": []string{r.section()}, "responses": responses}
	if r.MediaType == "application/pkix-crl" {
		success["headers"] = object{"ETag": object{"schema": &schema{Type: "string"}}}
		responses["304"] = object{"description": "The CRL still has the ETag in If-None-Match."}
		parameters = append(parameters, parameter{Name: "If-None-Match", In: "header", Schema: &schema{Type: "string"}})
	}
	if parameters != nil {
		op["parameters"] = parameters
	}
	if r.body != nil {
		op["requestBody"] = object{"required": true, "content": content("application/json", r.body)}
	}
	if r.Modes&(api.Etcd|api.Consul) != 0 {
		op["security"] = []object{{}, {"token": []string{}}}
	}
	if r.Modes&api.Server == 0 {
		op["servers"] = []object{{"url": r.listener().url, "description": r.listener().mode.String()}}
	}
	return op
}

type parameter struct {
	Name, In    string
	Required    bool `yaml:",omitempty"`
	Schema      *schema
	Description string `yaml:",omitempty"`
}

func (d *table) parameters(r *route) (list []parameter) {
	for _, wildcard := range regexp.MustCompile(`\{(\w+)\}`).FindAllStringSubmatch(r.Path, -1) {
		list = append(list, parameter{Name: wildcard[1], In: "path", Required: true, Schema: &schema{Type: "string"}})
	}
	if r.Spec == api.Hashes.Spec { // its handler reads the query
		for _, space := range []string{"etcd", "consul-kv", "catalog", "ca", "system"} {
			list = append(list, parameter{Name: space, In: "query", Schema: &schema{Type: "integer", Format: "int64", Minimum: new(1)}})
		}
	}
	for _, q := range api.Parameters(r.Request) {
		p := parameter{Name: q.Name, In: "query", Required: q.Required, Schema: d.of(q.Field.Type), Description: d.comment(r.Request, q.Field)}
		if q.Flag { // even the value false would set it
			p.Schema.Enum = []bool{true}
			p.Description = strings.TrimSpace(p.Description + " Any value enables it; omit the parameter to disable it.")
		}
		if q.Field.Type.Kind() == reflect.Int64 {
			p.Schema.Minimum = new(0)
		}
		if text, ok := q.Field.Tag.Lookup("default"); ok && json.Unmarshal([]byte(text), &p.Schema.Default) != nil {
			p.Schema.Default = text
		}
		list = append(list, p)
	}
	return list
}

// compact puts each small object on one line. key is the name of n in its parent.
func compact(key string, n *yaml.Node) {
	if slices.Contains([]string{"content", "default", "headers", "security", "tags"}, key) {
		n.Style = yaml.FlowStyle
	}
	for i, child := range n.Content {
		if key == "properties" || key == "parameters" || key == "servers" {
			child.Style |= yaml.FlowStyle
		} else if i%2 == 1 {
			compact(n.Content[i-1].Value, child)
		}
	}
}

func TestOpenAPIPage(t *testing.T) {
	d, paths := newTable(), map[string]object{}
	for _, r := range d.routes {
		if paths[r.Path] == nil {
			paths[r.Path] = object{}
		}
		paths[r.Path][strings.ToLower(r.Method)] = d.operation(r)
	}
	failure := content("application/json", d.problem)
	maps.Copy(failure, content("text/plain", &schema{Type: "string"}))
	var document yaml.Node
	testkit.Check(t, document.Encode(struct{ Paths, Components any }{paths, object{
		"schemas":         d.named,
		"responses":       object{"Error": object{"description": "The request failed.", "content": failure}},
		"securitySchemes": object{"token": object{"type": "http", "scheme": "bearer", "description": "An etcd auth token or a Consul ACL token."}},
	}}))
	compact("", &document)
	text, err := userfile.FormatYAML(&document)
	testkit.Check(t, err)
	checkPage(t, "openapi.yaml", openAPIHead+string(text))
}
