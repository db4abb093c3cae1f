package backend

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
)

// Consul calls Consul's HTTP API on behalf of one user. Paths are relative to /v1/ and escaped.
type Consul struct {
	send func(context.Context, adminclient.RawRequest) (adminclient.RawResponse, error)
}

// Meta holds the headers of a response to a read.
type Meta struct {
	Found    bool   // the status was not 404
	Index    uint64 // for the next blocking query
	Filtered bool   // the response omits entries that the user may not read
	Header   http.Header
}

// Get reads path and decodes the JSON response into into. If the status is 404, Get leaves into
// unchanged and Meta.Found is false. A query with index and wait blocks.
func (c Consul) Get(ctx context.Context, path string, query url.Values, into any) (Meta, error) {
	wait, _ := time.ParseDuration(query.Get("wait"))
	got, err := c.send(ctx, adminclient.RawRequest{Method: http.MethodGet, Target: target(path, query), Wait: wait})
	if err != nil {
		return Meta{}, err
	}
	m := Meta{Found: got.Status == http.StatusOK, Filtered: got.Header.Get("X-Consul-Results-Filtered-By-ACLs") == "true", Header: got.Header}
	m.Index, _ = strconv.ParseUint(got.Header.Get("X-Consul-Index"), 10, 64)
	if got.Status == http.StatusNotFound {
		return m, nil
	}
	return m, decode(got, into)
}

// Write sends a PUT or DELETE request, and decodes the JSON response into into unless it is nil.
func (c Consul) Write(ctx context.Context, method, path string, query url.Values, body []byte, into any) error {
	got, err := c.send(ctx, adminclient.RawRequest{Method: method, Target: target(path, query), Body: body})
	if err != nil {
		return err
	}
	return decode(got, into)
}

// Escape escapes a key or a name for use in a path. The API then reads exactly that name, even if
// it contains slashes or dot elements.
func Escape(name string) string { return strings.ReplaceAll(url.PathEscape(name), ".", "%2E") }

func target(path string, query url.Values) string {
	if len(query) == 0 {
		return path
	}
	return path + "?" + query.Encode()
}

func decode(got adminclient.RawResponse, into any) error {
	if got.Status != http.StatusOK {
		return statusError(got)
	}
	if into == nil {
		return nil
	}
	if err := json.Unmarshal(got.Body, into); err != nil {
		return fmt.Errorf("invalid response from the Consul API: %w", err)
	}
	return nil
}

// kindOfStatus maps HTTP status codes to fault kinds. Consul reports temporary failures with 500.
var kindOfStatus = map[int]fault.Kind{
	http.StatusBadRequest: fault.Invalid, http.StatusRequestEntityTooLarge: fault.Invalid, http.StatusNotFound: fault.NotFound,
	http.StatusUnauthorized: fault.Unauthenticated, http.StatusForbidden: fault.Denied, http.StatusConflict: fault.Conflict,
	http.StatusTooManyRequests: fault.Exhausted, http.StatusNotImplemented: fault.Unsupported,
	http.StatusInternalServerError: fault.Unavailable, http.StatusServiceUnavailable: fault.Unavailable,
}

// statusError returns the fault for a response with a plain-text error.
func statusError(got adminclient.RawResponse) error {
	text := strings.TrimSpace(string(got.Body[:min(len(got.Body), 1000)]))
	if text == "" {
		text = http.StatusText(got.Status)
	}
	return fault.New(kindOfStatus[got.Status], text)
}

// ErrNoConsul means that the server does not serve the Consul API.
var ErrNoConsul = fault.New(fault.Unsupported, "service discovery is not enabled on this member").
	WithHint("services and the Consul KV store require a Consul agent, or a member of this release that was started with `holdfast server --listen-consul URL`")

// fromConsul reports whether the Consul API sent a response. That API sets the header on all of its
// responses, so a request that was answered without the header has not been executed.
func fromConsul(got adminclient.RawResponse) bool {
	return got.Header.Get("X-Consul-Default-ACL-Policy") != ""
}

// remoteConsul reaches the Consul API through the endpoints of a Cluster. A member of `holdfast
// server` serves it under admintypes.ConsulPrefix, and a Consul agent under /v1/.
type remoteConsul struct {
	cluster *Cluster
	agent   atomic.Bool // the last response came from /v1/
}

func (r *remoteConsul) send(ctx context.Context, q adminclient.RawRequest) (got adminclient.RawResponse, err error) {
	err = r.cluster.With(func(client *adminclient.Client) (err error) {
		path, wasAgent := q.Target, r.agent.Load()
		for _, agent := range []bool{wasAgent, !wasAgent} {
			if q.Target = admintypes.ConsulPrefix + path; agent {
				q.Target = "/v1/" + path
			}
			if got, err = client.Do(ctx, q); err != nil {
				return err
			}
			if fromConsul(got) {
				r.agent.Store(agent)
				return nil
			}
			if got.Status != http.StatusNotFound && got.Status != http.StatusUnsupportedMediaType {
				return statusError(got)
			}
		}
		return ErrNoConsul
	})
	return got, err
}
