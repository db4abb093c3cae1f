package adminclient

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/authn"
)

// RawRequest is an HTTP request for any path of a client port, such as /metrics.
type RawRequest struct {
	Method string
	Target string // the escaped path and the query
	Body   []byte
	Wait   time.Duration // how long the member may hold a blocking query
}

// RawResponse is a member's response to a RawRequest.
type RawResponse struct {
	Status int
	Header http.Header
	Body   []byte
}

// MaxResponse is the size limit of a RawResponse's body, in bytes.
const MaxResponse = 64 << 20

// Errors of Client.Do.
var (
	ErrTooLarge       = fault.New(fault.Exhausted, "the response is larger than 64 MiB")
	ErrOutcomeUnknown = fault.New(fault.Unavailable, "the connection was lost before the member responded").
				WithHint("the change may have been applied; check the current state before you try again")
)

// Do sends q and returns the response, whatever its status. A GET request continues with the next
// member after a status of 500 or above. Any other request is sent to at most one member, because it
// may not be idempotent.
func (c *Client) Do(ctx context.Context, q RawRequest) (RawResponse, error) {
	var last RawResponse
	err := c.call(ctx, clientRequest{send: func(member *http.Client, base string, header http.Header) error {
		var connected atomic.Bool
		traced := httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }})
		member.Timeout += q.Wait
		got, err := forward(traced, member, base, header, q)
		switch {
		case err == nil && (q.Method != http.MethodGet || got.Status < http.StatusInternalServerError):
			last = got
			return nil
		case err == nil:
			last = got
			return errors.New(http.StatusText(got.Status))
		case errors.Is(err, ErrTooLarge):
			return finalError{err}
		case q.Method != http.MethodGet && connected.Load():
			return finalError{ErrOutcomeUnknown}
		}
		return err
	}})
	if last.Status != 0 {
		return last, nil
	}
	return last, advise(q.Target, err)
}

// forward sends q to one member.
func forward(ctx context.Context, member *http.Client, base string, header http.Header, q RawRequest) (RawResponse, error) {
	r, err := http.NewRequestWithContext(ctx, q.Method, base+q.Target, bytes.NewReader(q.Body))
	if err != nil {
		return RawResponse{}, err
	}
	maps.Copy(r.Header, header)
	response, err := send(member, r)
	if err != nil {
		return RawResponse{}, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(io.LimitReader(response.Body, MaxResponse+1))
	if len(body) > MaxResponse {
		err = ErrTooLarge
	}
	return RawResponse{response.StatusCode, response.Header, body}, err
}

// Endpoint returns the endpoint that responded last, or the first endpoint if none has responded.
func (c *Client) Endpoint() string { return c.o.Endpoints[c.first.Load()] }

// Login returns the name and the password of the client's etcd user, if it has one.
func (c *Client) Login() (user, password string) { return c.o.User, c.o.Password }

// DialGRPC connects to the first member that accepts the client's current credentials, and returns a
// connection on which the caller speaks gRPC without further TLS.
func (c *Client) DialGRPC(ctx context.Context) (conn net.Conn, endpoint string, err error) {
	err = c.call(ctx, clientRequest{connect: func(to string) (err error) {
		ctx, cancel := wait.WithTimeout(ctx, dialTimeout, to)
		defer cancel()
		endpoint = to
		conn, err = c.dialGRPC(ctx, to)
		return err
	}})
	return conn, endpoint, advise("", err)
}

// dialTimeout is the per-member timeout of DialGRPC.
const dialTimeout = 3 * time.Second

func (c *Client) dialGRPC(ctx context.Context, endpoint string) (net.Conn, error) {
	u, err := parseEndpoint(endpoint)
	if err != nil {
		return nil, err
	}
	if u.Scheme == "unix" {
		return authn.DialLocal(ctx, u.Host+u.Path)
	}
	conn, err := c.dial(ctx, "tcp", u.Host)
	if err != nil || u.Scheme == "http" {
		return conn, err
	}
	secured, err := authn.SecureForeign(ctx, conn, c.credentials(), authn.Target{Host: u.Hostname(), Protocols: []string{"h2"}}, c.o.Env)
	if err != nil {
		conn.Close()
	}
	return secured, err
}

// parseEndpoint parses an element of Options.Endpoints.
func parseEndpoint(endpoint string) (*url.URL, error) {
	if !strings.Contains(endpoint, "://") {
		endpoint = "http://" + endpoint
	}
	u, err := url.Parse(endpoint)
	if err != nil {
		return nil, endpointError{err}
	}
	if u.Scheme != "https" && u.Scheme != "http" && u.Scheme != "unix" {
		return nil, endpointError{fmt.Errorf("endpoint %s: the scheme must be https, http or unix", endpoint)}
	}
	return u, nil
}
