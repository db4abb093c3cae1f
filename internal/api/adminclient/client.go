package adminclient

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/authn"
)

// Options contain the members that a Client calls, and its identity.
type Options struct {
	// Endpoints are the URLs of client ports: https://HOST:PORT, http://HOST:PORT or unix://PATH. Without a scheme it is http.
	Endpoints []string
	// TLS is for https. Its files are read for each request, because they may have been renewed.
	TLS authn.Outbound
	// CurrentTLS, if not nil, is used in place of TLS for credentials that move to other files when
	// they are renewed, as those of a client context do. It is called for each request.
	CurrentTLS func() authn.Outbound
	// User and Password are those of an etcd user. Without them the certificate identifies the caller.
	User, Password string
	Env            authn.Env
}

// Client sends a request to the members of a cluster in turn, until one answers. Commands, `holdfast kms` and joining members all use it.
// Its rules are:
//
//   - It starts with the endpoint that answered last. The others follow in the order of Options.
//   - A refusal that every member would give is final. The client tries the next endpoint if a member cannot be reached, takes too long,
//     sends an invalid answer, or refuses for a reason that may be its own (see decided).
//   - Each member has the same time, usually 10 seconds. The context limits all of them together.
//   - A request is repeated even if a member may have received it. Reading changes nothing, signing and joining recognize a request that
//     was answered before, so does the commit of a recovery code, and one more token or key does no harm. If the lost answer was about a new authority, the next
//     member answers that it exists.
//   - A request that fails while the credentials are being replaced is repeated with the new credentials.
//   - Redirects are not followed, because the request may contain a secret.
//   - If no endpoint answers, the error lists each endpoint with its reason.
//
// Safe for concurrent use.
type Client struct {
	o       Options
	timeout time.Duration          // of one member
	pins    func(root []byte) bool // not nil: the endpoints are HOST:PORT of public ports whose root it accepts
	dial    func(ctx context.Context, network, address string) (net.Conn, error)
	first   atomic.Uint32 // index of the endpoint that answered last

	mu     sync.Mutex
	tokens map[string]string // of User, by endpoint
}

// commandTimeout is the timeout of one member for commands.
const commandTimeout = 10 * time.Second

// listTimeout is that for a revocation list, whose millions of lines the member may have to sign first.
const listTimeout = 5 * time.Minute

// New returns a Client.
func New(o Options) *Client {
	return &Client{o: o, timeout: commandTimeout, dial: new(net.Dialer).DialContext, tokens: map[string]string{}}
}

// ErrEndpoint is in the chain of errors about invalid endpoints.
var ErrEndpoint = errors.New("bad endpoint")

// endpointError marks an error with ErrEndpoint without changing its text.
type endpointError struct{ error }

func (endpointError) Is(target error) bool { return target == ErrEndpoint }

// Limits of answers, in bytes.
const (
	maxAnswer = 8 << 20
	maxList   = 1 << 30 // for answers that are not JSON: revocation lists
)

// Call sends a request for path, which is below AdminPrefix: a GET if body is nil, otherwise a POST with body as JSON. It decodes the JSON
// answer into into; if that is a *[]byte, it stores the answer unchanged.
func (c *Client) Call(ctx context.Context, path string, body, into any) error {
	return advise(path, c.call(ctx, newClientRequest(path, body, into)))
}

// Copy sends a GET for path as Call does. When a member begins to answer, it calls begin and copies the answer to the returned writer; then it
// tries no other member. Size and duration are not limited, but Copy fails if the member sends nothing for a minute.
func (c *Client) Copy(ctx context.Context, path string, begin func() (io.Writer, error)) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	begun := false
	err := c.call(ctx, clientRequest{path: admintypes.AdminPrefix + path, copy: func(body io.Reader) error {
		begun = true
		w, err := begin()
		if err != nil {
			return err
		}
		silent := time.AfterFunc(silence, func() { cancel(errSilent) })
		defer silent.Stop()
		_, err = io.Copy(w, reading{body, func() { silent.Reset(silence) }})
		if cause := context.Cause(ctx); err != nil && cause != nil {
			return cause
		}
		return err
	}})
	if begun {
		return err
	}
	return advise(path, err)
}

// silence is how long a member may pause while it sends an answer.
const silence = time.Minute

var errSilent = fault.New(fault.Unavailable, "the member has stopped sending its answer")

// reading calls tell after each read.
type reading struct {
	io.Reader
	tell func()
}

// Read implements io.Reader.
func (r reading) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	r.tell()
	return n, err
}

// errCutOff makes Status try the next member.
var errCutOff = errors.New("the member does not reach the others")

// Status returns the status of the first member that is connected to the others. If there is none, it returns the first answer.
func (c *Client) Status(ctx context.Context, into any) error {
	var answer []byte
	err := c.call(ctx, clientRequest{path: admintypes.AdminPrefix + admintypes.PathStatus, limit: maxAnswer, take: func(data []byte) error {
		var s struct {
			CutOff bool `json:"cutOff"`
		}
		if err := json.Unmarshal(data, &s); err != nil {
			return err
		}
		if answer == nil || !s.CutOff {
			answer = data
		}
		if s.CutOff {
			return errCutOff
		}
		return nil
	}})
	if answer == nil {
		return advise(admintypes.PathStatus, err)
	}
	return json.Unmarshal(answer, into)
}

// clientRequest is one request to a member.
type clientRequest struct {
	path  string
	body  any // nil: a GET
	limit int64
	long  bool                       // the answer may take listTimeout, once the member is connected
	take  func(answer []byte) error  // decodes the answer; after an error the next member is tried
	copy  func(body io.Reader) error // used instead of limit and take: its error is final
}

// copied is an error of clientRequest.copy.
type copied struct{ error }

func (c copied) Unwrap() error { return c.error }

// newClientRequest returns the request for Call.
func newClientRequest(path string, body, into any) clientRequest {
	q := clientRequest{path: admintypes.AdminPrefix + path, body: body, limit: maxAnswer}
	if list, ok := into.(*[]byte); ok {
		q.long, q.limit, q.take = true, maxList, func(answer []byte) error { *list = answer; return nil }
	} else {
		q.take = func(answer []byte) error { return json.Unmarshal(answer, into) }
	}
	return q
}

// publicRequest returns a request to a public port. Its answer is JSON.
func publicRequest(path string, body, into any) clientRequest {
	return clientRequest{path: path, body: body, limit: admintypes.MaxBody, take: func(answer []byte) error { return json.Unmarshal(answer, into) }}
}

// answered returns the endpoint that answered last, or the first.
func (c *Client) answered() string { return c.o.Endpoints[c.first.Load()] }

// credentials returns the TLS settings for the next request.
func (c *Client) credentials() authn.Outbound {
	if c.o.CurrentTLS != nil {
		return c.o.CurrentTLS()
	}
	return c.o.TLS
}

// call sends a request. Its error is a final refusal, or unanswered.
func (c *Client) call(ctx context.Context, q clientRequest) error {
	for used := c.credentials(); ; {
		err := c.tryAll(ctx, q)
		if final, ok := err.(copied); ok {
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

// tryAll tries one endpoint after the other.
func (c *Client) tryAll(ctx context.Context, q clientRequest) error {
	if len(c.o.Endpoints) == 0 {
		return endpointError{errors.New("there is no endpoint")}
	}
	var failed unanswered
	start := int(c.first.Load())
	for i := range c.o.Endpoints {
		at := (start + i) % len(c.o.Endpoints)
		err := c.try(ctx, c.o.Endpoints[at], q)
		if err == nil {
			c.first.Store(uint32(at))
			return nil
		}
		var final copied
		if errors.As(err, &final) {
			return final
		}
		if decided(err) {
			return err
		}
		failed = append(failed, attempt{c.o.Endpoints[at], err})
	}
	return failed
}

// decided reports whether err is a refusal that every member would give. Refusals of a learner, of an overloaded member and of a broken one
// are not.
func decided(err error) bool {
	var refusal *fault.Error
	if !errors.As(err, &refusal) || errors.Is(refusal, admintypes.ErrLearner) || errors.Is(refusal, admintypes.ErrTooManyRequests) {
		return false
	}
	return refusal.Kind != fault.Unavailable && refusal.Kind != fault.Internal && refusal.Kind != fault.Corrupt
}

// try sends the request to one member. Its error is a fault if the member has refused.
func (c *Client) try(ctx context.Context, endpoint string, q clientRequest) error {
	member, base, err := c.open(endpoint)
	if err != nil {
		return err
	}
	token := ""
	if c.o.User != "" {
		if token, err = c.login(ctx, member, endpoint, base); err != nil {
			return err
		}
	}
	if q.copy != nil {
		return copyFrom(ctx, member, base+q.path, token, q.copy)
	}
	if q.long {
		var cancel context.CancelCauseFunc
		ctx, cancel = context.WithCancelCause(ctx)
		defer cancel(nil)
		connecting := time.AfterFunc(member.Timeout, func() { cancel(context.DeadlineExceeded) })
		defer connecting.Stop()
		ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connecting.Stop() }})
		member.Timeout = listTimeout
	}
	status, answer, err := exchange(ctx, member, base+q.path, token, q.body, q.limit)
	if err != nil {
		return err
	}
	if status >= 300 && status < 400 {
		return errRedirect
	}
	if status != http.StatusOK {
		return admintypes.DecodeFault(status, answer)
	}
	if err := q.take(answer); err != nil {
		return fmt.Errorf("the answer of %s: %w", base, err)
	}
	return nil
}

// open returns the HTTP client for an endpoint, and the beginning of its URLs.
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
	if !strings.Contains(endpoint, "://") {
		endpoint = "http://" + endpoint
	}
	u, err := url.Parse(endpoint)
	if err != nil {
		return nil, "", endpointError{err}
	}
	switch u.Scheme {
	case "https":
		if transport.TLSClientConfig, err = authn.OutboundConfig(c.credentials(), c.o.Env); err != nil {
			return nil, "", err
		}
	case "http":
	case "unix":
		transport.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) { return c.dial(ctx, "unix", u.Host+u.Path) }
		return member, "http://localhost", nil
	default:
		return nil, "", endpointError{fmt.Errorf("endpoint %s: the scheme must be https, http or unix", endpoint)}
	}
	return member, u.Scheme + "://" + u.Host, nil
}

// login returns the user's token for an endpoint. Like etcd's clients, it logs in only once.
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
	status, data, err := exchange(ctx, member, base+"/v3/auth/authenticate", "", user, maxAnswer)
	if err != nil {
		return "", err
	}
	var answer struct{ Token, Message string }
	err = json.Unmarshal(data, &answer)
	switch {
	case status == http.StatusNotFound:
		return "", errNoLogin
	case answer.Message != "":
		return "", fault.New(fault.Denied, "--user: "+answer.Message).WithHint("a user with the role root may do this: `holdfast ctl user get NAME`")
	case err != nil || status != http.StatusOK || answer.Token == "":
		return "", fmt.Errorf("--user: %s did not answer with a token (%d %s)", base, status, http.StatusText(status))
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.tokens[endpoint] = answer.Token
	return answer.Token, nil
}

// copyFrom is exchange for an answer of any size and duration. The usual timeout applies only to the beginning of the answer.
func copyFrom(ctx context.Context, member *http.Client, from, token string, take func(io.Reader) error) error {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, from, nil)
	if err != nil {
		return err
	}
	if token != "" {
		r.Header.Set("Authorization", token)
	}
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
			return copied{err}
		}
		return nil
	case response.StatusCode >= 300 && response.StatusCode < 400:
		return errRedirect
	}
	answer, err := io.ReadAll(io.LimitReader(response.Body, maxAnswer))
	if err != nil {
		return err
	}
	return admintypes.DecodeFault(response.StatusCode, answer)
}

// send sends a request. Its error names the URL without the query, which may be thousands of characters long.
func send(member *http.Client, r *http.Request) (*http.Response, error) {
	response, err := member.Do(r)
	var failed *url.Error
	if errors.As(err, &failed) {
		failed.URL, _, _ = strings.Cut(failed.URL, "?")
	}
	return response, err
}

// exchange sends a request and returns at most limit bytes of the answer.
func exchange(ctx context.Context, member *http.Client, to, token string, body any, limit int64) (status int, answer []byte, err error) {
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
	if token != "" {
		r.Header.Set("Authorization", token)
	}
	response, err := send(member, r)
	if err != nil {
		return 0, nil, err
	}
	defer response.Body.Close()
	answer, err = io.ReadAll(io.LimitReader(response.Body, limit))
	return response.StatusCode, answer, err
}
