package agentapi

import (
	"bufio"
	"bytes"
	"context"
	"crypto/x509"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptrace"
	"slices"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
)

// Client timeouts.
const (
	dialTime     = 5 * time.Second
	attemptTime  = callTime + 2*time.Second // per attempt, in addition to the wait time of a blocking query
	retryTimeout = 7 * time.Second          // how long failed calls are retried before the error is returned
	pingTime     = 5 * time.Second          // idle time before a ping is sent, and timeout for the reply
)

// ClientOptions configure a Client. Servers, Dial, Intn, Now and After are required.
type ClientOptions struct {
	// Servers returns the known servers as host:port. It is called before every attempt.
	Servers func() []string
	// Dial opens a connection to a server. If the cluster uses TLS, Dial performs mutual
	// authentication and offers Protocol through ALPN.
	Dial func(ctx context.Context, address string) (net.Conn, error)
	// Plain is true if Dial returns unencrypted connections. Plain is used only to improve error
	// messages, because a TLS server closes plaintext connections without responding.
	Plain bool
	// ACLs is true if this agent's configuration enables ACLs.
	ACLs bool
	// Enforced returns the ACL settings that this agent enforces. It is nil on a client agent.
	Enforced func() access.ACLSettings
	// AgentToken returns the ACL token for calls that the agent makes as the system. It may be nil.
	AgentToken func() string
	// Trusts returns the key digests of the member issuers that this agent trusts. It is nil unless
	// the agent is enrolled.
	Trusts func() string
	// Intn returns a random number in [0, n). It must be safe for concurrent use.
	Intn  func(n int) int
	Now   func() time.Time
	After func(time.Duration) <-chan time.Time
	Log   *slog.Logger
}

// Client is the client side of the RPC. It keeps using one server for as long as that server
// responds.
type Client struct {
	o      ClientOptions
	choice choice
	prober prober
	pool   generations
	conns  conns
}

// NewClient returns a client, which connects on the first call.
func NewClient(o ClientOptions) *Client {
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	c := &Client{o: o, choice: choice{now: o.Now, intn: o.Intn, servers: map[string]health{}}}
	c.pool.current = c.newGeneration()
	return c
}

// dial opens a connection and registers it, so that Client.Close closes it.
func (c *Client) dial(ctx context.Context, address string, g *generation) (net.Conn, error) {
	ctx, cancel := wait.WithTimeout(ctx, dialTime, address)
	defer cancel()
	conn, err := c.o.Dial(ctx, address)
	if err != nil {
		return nil, &dialError{err}
	}
	return c.conns.add(conn, address, g)
}

// Close closes all connections. In-flight and later calls fail.
func (c *Client) Close() {
	c.conns.close()
	c.pool.mu.Lock()
	defer c.pool.mu.Unlock()
	c.pool.current.transport.CloseIdleConnections()
}

// Discover applies operations atomically on a server. A failed call that may have reached a server
// is not retried and returns ErrUnknownOutcome.
func (c *Client) Discover(ctx context.Context, who policy.Principal, ops []catalog.Op) (catalog.Outcome, error) {
	if err := requireForwardable(who); err != nil {
		return catalog.Outcome{}, err
	}
	body, err := c.invokeReserving(ctx, rpcRequest{path: pathDiscover + "?" + queryDetails, who: who, body: catalog.AppendOps(nil, ops), write: true})
	if err != nil {
		if denied, ok := errors.AsType[*deniedOps](err); ok {
			return denied.outcome, denied.fault
		}
		return catalog.Outcome{}, err
	}
	outcome, err := catalog.DecodeOutcome(body)
	if err != nil {
		return catalog.Outcome{}, ErrUnknownOutcome
	}
	return outcome, nil
}

// Lookup queries the catalog or the KV store.
func (c *Client) Lookup(ctx context.Context, who policy.Principal, r core.LookupRequest) (found core.Answer, err error) {
	if err := requireForwardable(who); err != nil {
		return core.Answer{}, err
	}
	r.Wait = min(max(r.Wait, 0), maxWait)
	until := c.o.Now().Add(r.Wait)
	_, err = c.invoke(ctx, rpcRequest{
		path: c.detailed(pathLookup, who), who: who, until: until, page: encodePage(&r.Query), part: encodePart(r.Part),
		stale: r.Serializable, blocks: r.MinIndex > 0 && r.Wait > 0, knowsLeader: func() bool { return found.KnownLeader || !r.Serializable },
		buildBody: func() ([]byte, time.Duration) { // a retried blocking query waits only for the remaining time
			q := r
			if r.Wait > 0 {
				q.Wait = max(until.Sub(c.o.Now()), time.Millisecond)
			}
			return appendLookup(nil, q), q.Wait
		},
		decode: func(body []byte) (err error) { found, err = decodeFound(body); return err },
	})
	if err == nil { // after the query, because permissions can change while it blocks
		if err := c.requireList(ctx, who, &r); err != nil {
			return core.Answer{}, err
		}
	}
	return found, err
}

// RenewSession renews a session. Renewal is idempotent, so the call is retried on another server
// like a query.
func (c *Client) RenewSession(ctx context.Context, who policy.Principal, id string) (s catalog.Session, err error) {
	if err := requireForwardable(who); err != nil {
		return catalog.Session{}, err
	}
	_, err = c.invoke(ctx, rpcRequest{path: pathRenew, who: who, body: wire.AppendBytes(nil, id), decode: func(body []byte) error {
		a, err := catalog.DecodeAnswer(body)
		if err != nil || len(a.Sessions) != 1 {
			return ErrBadAnswer
		}
		s = a.Sessions[0]
		return nil
	}})
	return s, err
}

// Servers returns the members of the cluster.
func (c *Client) Servers(ctx context.Context, who policy.Principal) (servers []core.Server, err error) {
	if err := requireForwardable(who); err != nil {
		return nil, err
	}
	_, err = c.invoke(ctx, rpcRequest{
		path: pathServers, stale: true, knowsLeader: func() bool { return hasLeader(servers) },
		decode: func(body []byte) (err error) { servers, err = decodeServers(body); return err },
	})
	return servers, err
}

// Join requests cluster membership. A request that may have reached a server is not retried
// automatically. The caller may retry safely, because a second request with the same node ID has no
// effect.
func (c *Client) Join(ctx context.Context, j JoinRequest) (JoinAnswer, error) {
	body, err := c.invoke(ctx, rpcRequest{path: pathJoin, body: appendJoin(nil, j), write: true})
	if err != nil {
		return JoinAnswer{}, err
	}
	answer, err := decodeJoinAnswer(body)
	if err != nil {
		return JoinAnswer{}, ErrUnknownOutcome
	}
	return answer, nil
}

// Free reports whether the server at address is not yet part of a cluster. It returns an error if
// the server does not respond.
func (c *Client) Free(ctx context.Context, address string) (bool, error) {
	_, err := c.attempt(ctx, address, rpcRequest{path: pathServers})
	if errors.Is(err, ErrNotMember) {
		return true, nil
	}
	return false, err
}

// rpcRequest describes one call and its retry policy.
type rpcRequest struct {
	page     string // see headerPage
	part     string // see headerPart
	announce bool   // see headerAnnounce

	path      string
	who       policy.Principal // the zero value for calls that need no token
	body      []byte
	wait      time.Duration                            // how long the server may block, unless buildBody is set
	buildBody func() (body []byte, wait time.Duration) // if not nil, builds the body for every attempt
	until     time.Time                                // deadline of a blocking query
	write     bool                                     // do not retry once a server may have received the call
	decode    func([]byte) error                       // decodes the response; an error fails the attempt

	stale       bool        // a server without a leader can serve the call
	blocks      bool        // a slow response is normal for this stale call
	knowsLeader func() bool // if not nil, reports whether the decoded response names a leader

	// These fields are for streaming calls; see snapshot.go.
	file         *sentFile                 // the request body
	receive      func(*bufio.Reader) error // consumes the streamed result
	nonRetryable func() bool               // reports whether the call can no longer be retried
}

// invoke tries the servers in turn until one responds.
func (c *Client) invoke(ctx context.Context, q rpcRequest) ([]byte, error) {
	var hold <-chan time.Time // starts at the first of a run of consecutive failures
	last := error(ErrNoAnswer)
	var tried []string
	var probed bool       // a slow link must not make the call give up on every server in turn
	var noLeaderErr error // error from a server that has already waited for a leader
	for {
		servers := c.o.Servers()
		if len(servers) == 0 {
			return nil, c.noServers()
		}
		address, pause := c.pick(&q, servers, tried)
		if pause == 0 {
			begun, attempt := c.o.Now(), c.attempt
			if q.stale && !q.blocks && !probed && len(servers) > 1 {
				attempt = c.attemptStale
			}
			body, err := attempt(ctx, address, q)
			if err == nil {
				c.choice.observed(address, conditionOf(q.knowsLeader == nil || q.knowsLeader()))
				return body, nil
			}
			if !retryable(err, q.write) || ctx.Err() != nil || q.nonRetryable != nil && q.nonRetryable() {
				return nil, callerError(ctx, err)
			}
			last, tried = err, append(tried, address)
			probed = probed || c.o.Now().Sub(begun) >= stalePatience
			c.choice.failed(address, err)
			c.o.Log.Debug("agent RPC to server failed", "server", address, "call", q.path, "error", err)
			if now := c.o.Now(); now.Sub(begun) > retryTimeout && now.Before(q.until) {
				hold = nil // the server held the blocking query for a while, so it was healthy until now
			} else if now.Sub(begun) > retryTimeout/2 && errors.Is(err, core.ErrNoLeader) && (hold != nil || !now.Before(q.until)) {
				noLeaderErr = err
			}
			if noLeaderErr != nil && !slices.ContainsFunc(servers, func(s string) bool { return !slices.Contains(tried, s) }) {
				return nil, callerError(ctx, noLeaderErr)
			}
		}
		if hold == nil {
			hold = c.o.After(retryTimeout)
		}
		select {
		case <-ctx.Done():
			return nil, callerError(ctx, last)
		case <-hold:
			return nil, callerError(ctx, last)
		case <-c.o.After(pause):
		}
	}
}

// failure is the error of a failed attempt.
type failure struct {
	err        error
	notStarted bool // no server has started processing the call
	fromServer bool // err is the server's response
}

func (f *failure) Error() string { return f.err.Error() }
func (f *failure) Unwrap() error { return f.err }

// retryable reports whether a failed call may be retried on another server.
func retryable(err error, write bool) bool {
	var f *failure
	if !errors.As(err, &f) {
		return false
	}
	kind := fault.From(f.err).Kind
	if f.notStarted {
		return kind == fault.Unavailable || kind == fault.Exhausted
	}
	return !write && kind == fault.Unavailable
}

// callerError converts the error of an attempt to the error that the caller sees.
func callerError(ctx context.Context, err error) error {
	if f, ok := errors.AsType[*failure](err); ok {
		err = f.err
	}
	if ctx.Err() != nil && !errors.Is(err, ErrUnknownOutcome) {
		return context.Cause(ctx)
	}
	return err
}

// attemptOn is like attempt, but uses the connections of g. It returns errRetired if a blocking
// query must continue on other connections.
func (c *Client) attemptOn(ctx context.Context, g *generation, address string, q rpcRequest) ([]byte, error) {
	body, wait := q.body, q.wait
	if q.buildBody != nil {
		body, wait = q.buildBody()
	}
	if q.nonRetryable == nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, attemptTime+wait)
		defer cancel()
	}
	if wait > 0 && !q.write {
		var cancel context.CancelCauseFunc
		ctx, cancel = context.WithCancelCause(ctx)
		defer cancel(nil)
		defer context.AfterFunc(g.retired, func() { cancel(errRetired) })()
	}
	var sent atomic.Bool
	traced := httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { sent.Store(true) }})
	r, err := http.NewRequestWithContext(traced, http.MethodPost, "http://"+address+q.path, bytes.NewReader(body))
	if err != nil {
		return nil, ErrNoServers.WithHint("invalid server address: expected host:port")
	}
	if q.write {
		r.GetBody = nil // keep net/http from retrying the request
	}
	if q.file != nil {
		r.Body, r.ContentLength = q.file, -1
	}
	r.Header.Set("Content-Type", contentType)
	c.present(r.Header, q.who)
	if c.o.Trusts != nil {
		r.Header.Set(headerTrusts, c.o.Trusts())
	}
	if q.part != "" {
		r.Header.Set(headerPart, q.part)
	}
	if q.announce {
		r.Header.Set(headerAnnounce, "1")
	}
	if q.page != "" {
		r.Header.Set(headerPage, q.page)
	}
	answer, err := exchange(g.transport, r, q.receive)
	if err != nil && errors.Is(context.Cause(ctx), errRetired) {
		return nil, errRetired
	}
	if errors.Is(err, errUnknownCall) {
		return nil, &failure{err: err, notStarted: true}
	}
	if err != nil {
		c.o.Log.Debug("agent RPC transport error", "server", address, "error", err)
		lost := &failure{err: c.cause(address, err), notStarted: !sent.Load()}
		if errors.Is(err, ErrBadAnswer) || errors.Is(err, ErrTooLarge) {
			lost.err = err
		}
		if q.write && sent.Load() {
			lost.err = ErrUnknownOutcome
		}
		return nil, lost
	}
	c.conns.accepted(address)
	return c.decodeResponse(q, answer)
}

// cause returns an error that explains why a server could not be called.
func (c *Client) cause(address string, err error) error {
	var d *dialError
	if alert := c.conns.refusal(address); alert != nil && !errors.As(err, &d) {
		return ErrRefused.WithHint("%s responded with %q. If this agent has a certificate, ask an admin whether it was revoked; an agent with -identity then needs `holdfast consul enroll` again. "+
			"Otherwise, the server requires a certificate from a CA in its ca_file: set tls.defaults.cert_file and key_file", address, alert.Error())
	}
	var (
		unknown x509.UnknownAuthorityError
		invalid x509.CertificateInvalidError
		other   x509.HostnameError
	)
	if errors.As(err, &unknown) || errors.As(err, &invalid) || errors.As(err, &other) {
		return ErrUntrustedServer.WithHint("%s: %s; check tls.defaults.ca_file", address, plain(err))
	}
	if c.o.Plain && !errors.As(err, &d) {
		return ErrNoAnswer.WithHint("%s: %s. This agent does not use TLS; if the servers require TLS, set tls.defaults.ca_file, cert_file and key_file, or auto_encrypt.tls", address, plain(err))
	}
	return ErrNoAnswer.WithHint("%s: %s", address, plain(err))
}

// dialError is the error of a failed connection attempt.
type dialError struct{ err error }

func (e *dialError) Error() string { return e.err.Error() }
func (e *dialError) Unwrap() error { return e.err }

// plain returns the text of an error without the prefix that net/http adds.
func plain(err error) string {
	if d, ok := errors.AsType[*dialError](err); ok {
		return d.Error()
	}
	return "the connection was lost"
}

// exchange sends a request and reads the whole response. If receive is set, a successful result is
// streamed to receive instead of being buffered.
func exchange(transport *http.Transport, r *http.Request, receive func(*bufio.Reader) error) ([]byte, error) {
	response, err := transport.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode == http.StatusNotFound {
		return nil, errUnknownCall
	}
	if response.StatusCode != http.StatusOK || response.Header.Get("Content-Type") != contentType {
		return nil, ErrBadAnswer.WithHint("the server responded with HTTP status %d", response.StatusCode)
	}
	body := bufio.NewReader(response.Body)
	if receive != nil {
		if head, err := body.Peek(1); err == nil && head[0] == answerDone {
			_, _ = body.Discard(1)
			return []byte{answerDone}, receive(body)
		}
	}
	answer, err := io.ReadAll(io.LimitReader(body, maxAnswer+1))
	if err != nil {
		return nil, err
	}
	if len(answer) > maxAnswer {
		return nil, ErrTooLarge
	}
	return answer, nil
}

// decodeResponse decodes a response into a result or a failure.
func (c *Client) decodeResponse(q rpcRequest, answer []byte) ([]byte, error) {
	r := reader{wire.Reader{B: answer}}
	switch head := r.Byte(); {
	case head == answerDenied:
		denied, err := decodeDenied(r.B)
		if err != nil {
			return nil, &failure{err: ErrUnknownOutcome}
		}
		return nil, &failure{err: denied}
	case head == answerLarge && q.announce:
		return nil, &failure{err: decodeAnnouncement(r.B)}
	case r.Bad || head > answerRefused:
		if q.write {
			return nil, &failure{err: ErrUnknownOutcome}
		}
		return nil, &failure{err: ErrBadAnswer}
	case head != answerDone:
		f, err := decodeFault(r.B)
		if err == nil {
			return nil, &failure{err: f, notStarted: head == answerRefused, fromServer: true}
		}
		if q.write {
			err = ErrUnknownOutcome
		}
		return nil, &failure{err: err}
	}
	if q.decode != nil {
		if err := q.decode(r.B); err != nil {
			return nil, &failure{err: err}
		}
	}
	return r.B, nil
}
