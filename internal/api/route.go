// Package api declares each route of Holdfast's own HTTP APIs once: its method, path, request,
// response, permission and modes. The handlers in server/adminapi, all callers and the HTTP reference
// use these declarations.
//
// Members and clients of different releases talk to each other, so paths, parameters and JSON names
// must not change. A type that only one route uses can be declared next to the route. The other types
// are in admintypes, pkitypes and backuptypes.
package api

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
)

// Spec describes a route. It does not change after its declaration.
type Spec struct {
	Name       string // identifies the operation in generated clients
	Summary    string
	Method     string
	Path       string // an absolute path, with wildcards such as {name}
	Modes      Mode
	Permission Permission

	// The fields of Request that have a query tag are query parameters; see Parameter. The other
	// fields form the JSON body of a POST.
	Request, Response reflect.Type

	MediaType string // of the response
	MaxBody   int64  // the size limit of the request body, in bytes
	Strict    bool   // unknown query parameters are an error
	Slow      bool   // a member may take minutes to respond
	NoStore   bool   // the response must not be cached

	refusals map[Mode]*fault.Error
}

// Pattern returns the pattern of s for an http.ServeMux.
func (s *Spec) Pattern() string { return s.Method + " " + s.Path }

// HasBody reports whether the server reads a request body.
func (s *Spec) HasBody() bool {
	return s.Method == http.MethodPost && s.Request != reflect.TypeFor[None]()
}

type (
	// None is the request of a route that has no parameters and ignores the body.
	None struct{}
	// Empty is an empty JSON object.
	Empty = struct{}
	// Raw is a response that is not one JSON value. The handler writes such a response itself.
	Raw []byte
)

// Route is a route with its request and response types.
type Route[Req, Resp any] struct {
	*Spec
	target string // Path with the values given to At
	limit  int64
}

// At returns r with values for the wildcards of its path, in order.
func (r Route[Req, Resp]) At(values ...string) Route[Req, Resp] {
	for _, v := range values {
		before, rest, _ := strings.Cut(r.target, "{")
		_, after, ok := strings.Cut(rest, "}")
		if !ok {
			panic("api: too many values for " + r.Path)
		}
		r.target = before + url.PathEscape(v) + after
	}
	return r
}

// UpTo returns r with another size limit for the response than the Caller's default, in bytes.
func (r Route[Req, Resp]) UpTo(limit int64) Route[Req, Resp] {
	r.limit = limit
	return r
}

// Target returns the escaped path and the query of a request.
func (r Route[Req, Resp]) Target(req Req) string {
	return strings.TrimSuffix(r.target+"?"+encodeQuery(req), "?")
}

// A Caller sends requests to a server. adminclient.Client is the usual implementation.
type Caller interface {
	Send(context.Context, Request) error
}

// CallerFunc adapts a function to the Caller interface.
type CallerFunc func(context.Context, Request) error

// Send calls f.
func (f CallerFunc) Send(ctx context.Context, q Request) error { return f(ctx, q) }

// Request is one call of a route, as a Caller receives it.
type Request struct {
	Route  *Spec
	Target string // the escaped path and the query
	Body   any    // nil for a GET
	Limit  int64  // see Route.UpTo

	// Either Into points to the response, or Begin returns the writer for a stream.
	Into  any
	Begin func() (io.Writer, error)
}

// Call sends req through c and returns the response.
func (r Route[Req, Resp]) Call(ctx context.Context, c Caller, req Req) (Resp, error) {
	var resp Resp
	err := r.send(ctx, c, req, Request{Into: &resp})
	return resp, err
}

// Copy is like Call for a response of any size and duration. When the server starts to respond,
// Copy calls begin and copies the response to the writer that begin returns.
func (r Route[Req, Resp]) Copy(ctx context.Context, c Caller, req Req, begin func() (io.Writer, error)) error {
	return r.send(ctx, c, req, Request{Begin: begin})
}

func (r Route[Req, Resp]) send(ctx context.Context, c Caller, req Req, q Request) error {
	if strings.Contains(r.target, "{") {
		return fmt.Errorf("a wildcard of %s has no value", r.Path)
	}
	q.Route, q.Target, q.Limit = r.Spec, r.Target(req), r.limit
	if r.Method == http.MethodPost {
		q.Body = req
	}
	return c.Send(ctx, q)
}

// table collects the routes. Only their declarations write to it, while the package is initialized.
var table = new([]*Spec)

// Routes returns all routes.
func Routes() []*Spec { return slices.Clone(*table) }

// get declares a GET route. A relative path is below admintypes.AdminPrefix.
func get[Req, Resp any](name, path string, modes Mode, p Permission, summary string, options ...option) Route[Req, Resp] {
	return declare[Req, Resp](&Spec{Name: name, Method: http.MethodGet, Path: path, Modes: modes, Permission: p, Summary: summary}, options)
}

// post is like get for a POST route.
func post[Req, Resp any](name, path string, modes Mode, p Permission, summary string, options ...option) Route[Req, Resp] {
	return declare[Req, Resp](&Spec{Name: name, Method: http.MethodPost, Path: path, Modes: modes, Permission: p, Summary: summary}, options)
}

func declare[Req, Resp any](s *Spec, options []option) Route[Req, Resp] {
	if !strings.HasPrefix(s.Path, "/") {
		s.Path = admintypes.AdminPrefix + s.Path
	}
	s.Request, s.Response = reflect.TypeFor[Req](), reflect.TypeFor[Resp]()
	s.MediaType, s.MaxBody, s.refusals = "application/json", admintypes.MaxBody, map[Mode]*fault.Error{}
	for _, apply := range options {
		apply(s)
	}
	*table = append(*table, s)
	return Route[Req, Resp]{Spec: s, target: s.Path}
}

// An option sets the fields of a Spec that have defaults.
type option func(*Spec)

func strict(s *Spec)  { s.Strict = true }
func slow(s *Spec)    { s.Slow = true }
func noStore(s *Spec) { s.NoStore = true }
func stream(s *Spec)  { s.MediaType = "application/octet-stream" }

func media(name string) option { return func(s *Spec) { s.MediaType = name } }

// refusedIn sets the error of a mode that does not serve the route.
func refusedIn(m Mode, err *fault.Error) option { return func(s *Spec) { s.refusals[m] = err } }
