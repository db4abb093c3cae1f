// Package consulclient calls Consul's HTTP API, as served by Holdfast or by Consul. The command line
// and the console send all of their Consul requests through it.
package consulclient

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"holdfast.dev/holdfast/internal/api/consultypes"
)

// Request is a request to the API.
type Request struct {
	Method string
	Path   string // escaped, and including /v1/
	Query  url.Values
	Body   []byte
}

// Target returns the path and the query of r.
func (r Request) Target() string {
	if len(r.Query) == 0 {
		return r.Path
	}
	return r.Path + "?" + r.Query.Encode()
}

// Response is a response of the API.
type Response struct {
	Status int
	Header http.Header
	Body   []byte
}

// Found reports whether the object that was read exists.
func (r Response) Found() bool { return r.Status == http.StatusOK }

// Filtered reports whether r omits entries that the caller may not read.
func (r Response) Filtered() bool { return r.Header.Get("X-Consul-Results-Filtered-By-ACLs") == "true" }

// Index returns the index for the next blocking query, or 0 if r has none.
func (r Response) Index() uint64 {
	index, _ := strconv.ParseUint(r.Header.Get("X-Consul-Index"), 10, 64)
	return index
}

// Client is a function that delivers a request with the credentials of one user, such as
// Agent.Send. Its methods interpret the response.
type Client func(context.Context, Request) (Response, error)

// Do sends one request. Unless the status is 200, it returns a StatusError with the response.
func (c Client) Do(ctx context.Context, method, path string, query url.Values, body []byte) (Response, error) {
	if method != http.MethodGet && hasUncleanKey(path) {
		// Consul and earlier releases would redirect the write to another key.
		return Response{}, consultypes.ErrUncleanKey
	}

	r, err := c(ctx, Request{method, path, query, body})
	if err == nil && r.Status != http.StatusOK {
		err = &StatusError{r.Status, string(r.Body)}
	}
	return r, err
}

// hasUncleanKey reports whether an escaped path names a key that only a transaction can write.
func hasUncleanKey(path string) bool {
	escaped, ok := strings.CutPrefix(path, "/v1/kv/")
	if !ok {
		return false
	}
	key, err := url.PathUnescape(escaped)
	return err == nil && !consultypes.CleanKey(key)
}

// Call is like Do, but also decodes the JSON response into into, unless into is nil.
func (c Client) Call(ctx context.Context, method, path string, query url.Values, body []byte, into any) (Response, error) {
	r, err := c.Do(ctx, method, path, query, body)
	if err == nil && into != nil {
		err = decode(r.Body, into)
	}
	return r, err
}

// Get is like Call with the method GET, but the status 404 is no error and leaves into unchanged.
func (c Client) Get(ctx context.Context, path string, query url.Values, into any) (Response, error) {
	r, err := c.Call(ctx, http.MethodGet, path, query, nil, into)
	if StatusOf(err) == http.StatusNotFound {
		err = nil
	}
	return r, err
}

// Decode decodes a JSON response body.
func Decode[T any](body []byte) (v T, err error) {
	err = decode(body, &v)
	return v, err
}

func decode(body []byte, into any) error {
	if err := json.Unmarshal(body, into); err != nil {
		return fmt.Errorf("unexpected response from the agent: %w", err)
	}
	return nil
}

// StatusError reports a response with an unexpected HTTP status.
type StatusError struct {
	Code int
	Text string
}

// Error returns the status code and the response body.
func (e *StatusError) Error() string {
	return fmt.Sprintf("unexpected response code: %d (%s)", e.Code, strings.TrimSpace(e.Text))
}

// StatusOf returns the code of the StatusError in err, or 0 if there is none.
func StatusOf(err error) int {
	if status, ok := errors.AsType[*StatusError](err); ok {
		return status.Code
	}
	return 0
}

// KVPath returns the path of a key in the HTTP API.
func KVPath(key string) string {
	return "/v1/kv/" + (&url.URL{Path: strings.TrimPrefix(key, "/")}).EscapedPath()
}

// Escape escapes a key or a name for use in a path. The API then reads exactly that name, even if
// it contains slashes or dot elements.
func Escape(name string) string { return strings.ReplaceAll(url.PathEscape(name), ".", "%2E") }
