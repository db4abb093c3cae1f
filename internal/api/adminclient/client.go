package adminclient

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/authn"
)

// Options specify the members that a Client calls and the credentials that it uses.
type Options struct {
	// Endpoints are the URLs of client ports: https://HOST:PORT, http://HOST:PORT or unix://PATH.
	// The default scheme is http.
	Endpoints []string
	// TLS configures https endpoints. The TLS files are read for each request, because the
	// certificate may have been renewed.
	TLS authn.Outbound
	// CurrentTLS, if not nil, is called for each request and overrides TLS. CurrentTLS supports
	// credentials whose file names change on renewal, such as those of a client context.
	CurrentTLS func() authn.Outbound
	// User and Password are the credentials of an etcd user. If User and Password are empty, the
	// client certificate identifies the caller.
	User, Password string
	// ConsulToken is the ACL token for the admin API of a Consul agent. Other members ignore it.
	ConsulToken string
	Env         authn.Env
}

// Client sends a request to the members of a cluster in turn until one responds. Client is used by
// the commands, by `holdfast kms` and by joining members. The following rules apply:
//
//   - The client starts with the endpoint that responded last, and tries the remaining endpoints in
//     the order given in Options.
//   - An error that every member would return is final. The client tries the next endpoint if a
//     member is unreachable, times out, sends an invalid response, or returns an error that may be
//     specific to that member (see isFinal).
//   - The same timeout applies to each member, usually 10 seconds. The context limits the total
//     time.
//   - A request is retried even if a member may have received it. Reads have no side effects.
//     Signing, joining and committing a recovery code detect duplicate requests. An extra token or
//     key is harmless. If the response to creating a CA is lost, the next member reports that the
//     CA already exists.
//   - A request that fails while the credentials are being renewed is retried with the new
//     credentials.
//   - Redirects are not followed, because the request may contain a secret.
//   - If no endpoint responds, the error lists each endpoint and why it failed.
//
// A Client is safe for concurrent use.
type Client struct {
	o       Options
	timeout time.Duration          // per member
	stagger time.Duration          // if set, requests to members overlap; see tryStaggered
	pins    func(root []byte) bool // if set, the endpoints are public ports (HOST:PORT), and pins verifies their root
	dial    func(ctx context.Context, network, address string) (net.Conn, error)
	first   atomic.Uint32 // index of the endpoint that responded last

	mu     sync.Mutex
	tokens map[string]string // auth tokens of o.User, by endpoint
}

// commandTimeout is the per-member timeout for commands.
const commandTimeout = 10 * time.Second

// crlTimeout is the per-member timeout for a CRL, because the member may first have to sign
// millions of entries.
const crlTimeout = 5 * time.Minute

// New returns a Client.
func New(o Options) *Client {
	return &Client{o: o, timeout: commandTimeout, dial: wait.Dial, tokens: map[string]string{}}
}

// ErrEndpoint is wrapped by all errors caused by an invalid endpoint.
var ErrEndpoint = errors.New("bad endpoint")

// endpointError marks an error with ErrEndpoint without changing its text.
type endpointError struct{ error }

func (endpointError) Is(target error) bool { return target == ErrEndpoint }

// Response size limits, in bytes.
const (
	maxResponseBytes = 8 << 20
	maxCRLBytes      = 1 << 30 // for CRLs, the only non-JSON responses
)

// Send implements api.Caller.
func (c *Client) Send(ctx context.Context, q api.Request) error {
	if q.Begin != nil {
		return c.copy(ctx, q)
	}
	err := c.call(ctx, newClientRequest(q))
	if q.Route.Modes == api.Public { // the hints are about the client port
		return err
	}
	return advise(q.Target, err)
}

// only returns a Caller that makes one attempt at one endpoint.
func (c *Client) only(endpoint string) api.CallerFunc {
	return func(ctx context.Context, q api.Request) error { return c.try(ctx, endpoint, newClientRequest(q)) }
}

// copy streams a response. Once the response has started, copy does not retry on other members.
// There is no limit on size or duration, but copy fails if the member sends nothing for a minute.
func (c *Client) copy(ctx context.Context, q api.Request) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	begun := false
	err := c.call(ctx, clientRequest{path: q.Target, copy: func(body io.Reader) error {
		begun = true
		w, err := q.Begin()
		if err != nil {
			return err
		}
		silent := time.AfterFunc(idleTimeout, func() { cancel(errStalled) })
		defer silent.Stop()
		_, err = io.Copy(w, notifyingReader{body, func() { silent.Reset(idleTimeout) }})
		if cause := context.Cause(ctx); err != nil && cause != nil {
			return cause
		}
		return err
	}})
	if begun {
		return err
	}
	return advise(q.Target, err)
}

// idleTimeout is how long a member may pause while it sends a response.
const idleTimeout = time.Minute

var errStalled = fault.New(fault.Unavailable, "the member stopped sending its response")

// notifyingReader is a reader that calls onRead after each read.
type notifyingReader struct {
	io.Reader
	onRead func()
}

// Read implements io.Reader.
func (r notifyingReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	r.onRead()
	return n, err
}

// errCutOff makes Status try the next member.
var errCutOff = errors.New("the member cannot reach the other members")

// Status returns the status of the first member that is connected to the other members. If no
// member is connected, Status returns the first response received.
func (c *Client) Status(ctx context.Context) (admintypes.Status, error) {
	var answer *admintypes.Status
	err := c.call(ctx, clientRequest{path: api.Status.Path, limit: maxResponseBytes, decode: func(data []byte) error {
		var s admintypes.Status
		if err := json.Unmarshal(data, &s); err != nil {
			return err
		}
		if answer == nil || !s.CutOff {
			answer = &s
		}
		if s.CutOff {
			return errCutOff
		}
		return nil
	}})
	if answer == nil {
		return admintypes.Status{}, advise(api.Status.Path, err)
	}
	return *answer, nil
}

// clientRequest is one request to a member.
type clientRequest struct {
	path   string
	body   any // nil for a GET request
	limit  int64
	long   bool                       // allow crlTimeout for the response once connected
	decode func(answer []byte) error  // decodes the response; on error, the next member is tried
	copy   func(body io.Reader) error // if set, replaces limit and decode; its error is final
	final  func(error) bool           // if set, replaces isFinal in tryStaggered

	// If one of these is set, it replaces all other fields.
	send    func(member *http.Client, base string, header http.Header) error
	connect func(endpoint string) error
}

// finalError wraps an error after which the request must not be sent to another member.
type finalError struct{ error }

func (c finalError) Unwrap() error { return c.error }

// newClientRequest returns q with its size limit and its timeout.
func newClientRequest(q api.Request) clientRequest {
	out := clientRequest{path: q.Target, body: q.Body, limit: maxResponseBytes, long: q.Route.Slow}
	out.decode = func(answer []byte) error { return json.Unmarshal(answer, q.Into) }
	if raw, ok := q.Into.(*api.Raw); ok {
		out.limit, out.decode = maxCRLBytes, func(answer []byte) error { *raw = answer; return nil }
	} else if q.Route.Modes == api.Public {
		out.limit = admintypes.MaxBody
	}
	if seal, ok := q.Body.(admintypes.SealRequest); ok && seal.Op == admintypes.SealProgress {
		out.long = false // only the other operations may wait for a key provider
	}
	out.limit = cmp.Or(q.Limit, out.limit)
	return out
}

// credentials returns the TLS settings for the next request.
func (c *Client) credentials() authn.Outbound {
	if c.o.CurrentTLS != nil {
		return c.o.CurrentTLS()
	}
	return c.o.TLS
}

// call sends a request. It returns a member's final error, or an endpointErrors if no member
// handled the request.
func (c *Client) call(ctx context.Context, q clientRequest) error {
	for used := c.credentials(); ; {
		err := c.tryAll(ctx, q)
		if final, ok := err.(finalError); ok {
			return final.error
		}
		if err == nil || ctx.Err() != nil {
			return err
		}
		now := c.credentials()
		if now.CertFile == used.CertFile && now.CAFile == used.CAFile {
			return err
		}
		used = now
	}
}

// tryAll tries each endpoint in turn.
func (c *Client) tryAll(ctx context.Context, q clientRequest) error {
	if len(c.o.Endpoints) == 0 {
		return endpointError{errors.New("no endpoint is configured")}
	}
	if c.stagger > 0 {
		return c.tryStaggered(ctx, q)
	}
	var failed endpointErrors
	start := int(c.first.Load())
	for i := range c.o.Endpoints {
		at := (start + i) % len(c.o.Endpoints)
		err := c.tryLoggedIn(ctx, c.o.Endpoints[at], q)
		if err == nil {
			c.first.Store(uint32(at))
			return nil
		}
		if final, ok := errors.AsType[finalError](err); ok {
			return final
		}
		if isFinal(err) {
			return err
		}
		failed = append(failed, attempt{c.o.Endpoints[at], err})
	}
	return failed
}

// isFinal reports whether a request that failed with err must not be sent to another member. Errors
// from a learner, an overloaded member or a faulty member are not final.
func isFinal(err error) bool {
	if errors.Is(err, admintypes.ErrGossipIncomplete) {
		return true // a member of an earlier release would rotate without checking who receives the key
	}
	var refusal *fault.Error
	if !errors.As(err, &refusal) || errors.Is(refusal, fault.ErrLearner) || errors.Is(refusal, fault.ErrTooManyRequests) {
		return false
	}
	return refusal.Kind != fault.Unavailable && refusal.Kind != fault.Internal && refusal.Kind != fault.Corrupt
}

// tryLoggedIn is like try, but logs in again if the member refuses a cached token, which may have
// expired.
func (c *Client) tryLoggedIn(ctx context.Context, endpoint string, q clientRequest) error {
	c.mu.Lock()
	cached := c.tokens[endpoint] != ""
	c.mu.Unlock()
	err := c.try(ctx, endpoint, q)
	if !cached || err == nil || errors.As(err, new(finalError)) {
		return err
	}
	if kind := fault.From(err).Kind; kind != fault.Denied && kind != fault.Unauthenticated && !errors.Is(err, fault.ErrUserEmpty) {
		return err
	}
	c.mu.Lock()
	delete(c.tokens, endpoint)
	c.mu.Unlock()
	return c.try(ctx, endpoint, q)
}

// try sends the request to one member. If the member rejects the request, the error is a fault.
func (c *Client) try(ctx context.Context, endpoint string, q clientRequest) error {
	if q.connect != nil {
		return q.connect(endpoint)
	}
	member, base, err := c.open(endpoint)
	if err != nil {
		return err
	}
	header := http.Header{}
	if c.o.ConsulToken != "" {
		header.Set("X-Consul-Token", c.o.ConsulToken)
	}
	if c.o.User != "" {
		token, err := c.login(ctx, member, endpoint, base)
		if err != nil {
			return err
		}
		header.Set("Authorization", token)
	}
	if q.send != nil {
		return q.send(member, base, header)
	}
	if q.copy != nil {
		return copyFrom(ctx, member, base+q.path, header, q.copy)
	}
	if q.long {
		var cancel context.CancelCauseFunc
		ctx, cancel = context.WithCancelCause(ctx)
		defer cancel(nil)
		connecting := time.AfterFunc(member.Timeout, func() { cancel(context.DeadlineExceeded) })
		defer connecting.Stop()
		ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connecting.Stop() }})
		member.Timeout = crlTimeout
	}
	status, answer, err := exchange(ctx, member, base+q.path, header, q.body, q.limit)
	if err != nil {
		return err
	}
	if status >= 300 && status < 400 {
		return errRedirect
	}
	if status != http.StatusOK {
		return admintypes.DecodeFault(status, answer)
	}
	if err := q.decode(answer); err != nil {
		return fmt.Errorf("invalid response from %s: %w", base, err)
	}
	return nil
}

// open returns the HTTP client and the base URL for an endpoint.
func (c *Client) open(endpoint string) (member *http.Client, base string, err error) {
	transport := &http.Transport{DisableKeepAlives: true, DialContext: c.dial}
	member = &http.Client{
		Transport: transport, Timeout: c.timeout,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	if c.pins != nil {
		transport.DialTLSContext = func(ctx context.Context, _, address string) (net.Conn, error) {
			return authn.DialPinned(ctx, c.o.Env, address, c.pins)
		}
		return member, "https://" + endpoint, nil
	}
	u, err := parseEndpoint(endpoint)
	if err != nil {
		return nil, "", err
	}
	switch u.Scheme {
	case "https":
		if transport.TLSClientConfig, err = authn.OutboundConfig(c.credentials(), c.o.Env); err != nil {
			return nil, "", err
		}
	case "unix":
		transport.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) { return authn.DialLocal(ctx, u.Host+u.Path) }
		return member, "http://localhost", nil
	}
	return member, u.Scheme + "://" + u.Host, nil
}

// login returns the user's token for an endpoint. Like etcd's clients, login authenticates only
// once and caches the token.
func (c *Client) login(ctx context.Context, member *http.Client, endpoint, base string) (string, error) {
	c.mu.Lock()
	token := c.tokens[endpoint]
	c.mu.Unlock()
	if token != "" {
		return token, nil
	}
	user := struct {
		Name     string `json:"name"`
		Password string `json:"password"`
	}{c.o.User, c.o.Password}
	status, data, err := exchange(ctx, member, base+"/v3/auth/authenticate", nil, user, maxResponseBytes)
	if err != nil {
		return "", err
	}
	var answer struct{ Token, Message string }
	err = json.Unmarshal(data, &answer)
	switch {
	case status == http.StatusNotFound:
		return "", errNoLogin
	case answer.Message != "":
		return "", fault.New(fault.Denied, "--user: "+answer.Message).WithHint("this operation requires the root role; check the user's roles with `holdfast ctl user get NAME`")
	case err != nil || status != http.StatusOK || answer.Token == "":
		return "", fmt.Errorf("--user: %s did not return a token (%d %s)", base, status, http.StatusText(status))
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.tokens[endpoint] = answer.Token
	return answer.Token, nil
}

// copyFrom is like exchange, but for a response of any size and duration. The usual timeout applies
// only until the response headers arrive.
func copyFrom(ctx context.Context, member *http.Client, from string, header http.Header, take func(io.Reader) error) error {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, from, nil)
	if err != nil {
		return err
	}
	maps.Copy(r.Header, header)
	if t, ok := member.Transport.(*http.Transport); ok {
		t.ResponseHeaderTimeout, member.Timeout = member.Timeout, 0
	}
	response, err := send(member, r)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	switch {
	case response.StatusCode == http.StatusOK:
		if err := take(response.Body); err != nil {
			return finalError{err}
		}
		return nil
	case response.StatusCode >= 300 && response.StatusCode < 400:
		return errRedirect
	}
	answer, err := io.ReadAll(io.LimitReader(response.Body, maxResponseBytes))
	if err != nil {
		return err
	}
	return admintypes.DecodeFault(response.StatusCode, answer)
}

// send sends a request. Errors include the URL without its query, which may be thousands of
// characters long.
func send(member *http.Client, r *http.Request) (*http.Response, error) {
	response, err := member.Do(r)
	if failed, ok := errors.AsType[*url.Error](err); ok {
		failed.URL, _, _ = strings.Cut(failed.URL, "?")
	}
	return response, err
}

// exchange sends a request and returns at most limit bytes of the response.
func exchange(ctx context.Context, member *http.Client, to string, header http.Header, body any, limit int64) (status int, answer []byte, err error) {
	method, payload := http.MethodGet, io.Reader(nil)
	if body != nil {
		data, err := json.Marshal(body)
		if err != nil {
			return 0, nil, err
		}
		method, payload = http.MethodPost, bytes.NewReader(data)
	}
	r, err := http.NewRequestWithContext(ctx, method, to, payload)
	if err != nil {
		return 0, nil, err
	}
	if body != nil {
		r.Header.Set("Content-Type", "application/json")
	}
	maps.Copy(r.Header, header)
	response, err := send(member, r)
	if err != nil {
		return 0, nil, err
	}
	defer response.Body.Close()
	answer, err = io.ReadAll(io.LimitReader(response.Body, limit))
	return response.StatusCode, answer, err
}
