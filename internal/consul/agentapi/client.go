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
	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
)

// The timeouts of a client.
const (
	dialTime    = 5 * time.Second
	attemptTime = callTime + 2*time.Second // for the answer of one server, in addition to the wait time of a blocking query
	holdTime    = 7 * time.Second          // how long failed calls are retried before the error is returned
	pingTime    = 5 * time.Second          // until a silent server gets a ping, and for the answer to the ping
)

// ClientOptions configure a Client. Servers, Dial, Intn, Now and After are required.
type ClientOptions struct {
	// Servers returns the known servers as host:port. It is called before every attempt.
	Servers func() []string
	// Dial opens a connection to a server. If the cluster has TLS, it authenticates both ends and offers Protocol.
	Dial func(ctx context.Context, address string) (net.Conn, error)
	// Plain says that Dial's connections are plain text. It is used for error messages, because a server with TLS closes such
	// connections without an answer.
	Plain bool
	// Intn returns a random number in [0, n). It must be safe for concurrent use.
	Intn  func(n int) int
	Now   func() time.Time
	After func(time.Duration) <-chan time.Time
	Log   *slog.Logger
}

// Client calls the RPC of servers. It stays with one server as long as that one answers.
type Client struct {
	o         ClientOptions
	choice    choice
	transport *http.Transport
	conns     conns
}

// NewClient returns a client. It connects at the first call.
func NewClient(o ClientOptions) *Client {
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	var protocols http.Protocols
	protocols.SetUnencryptedHTTP2(true) // "unencrypted" only for net/http: Dial does TLS
	c := &Client{o: o, choice: choice{now: o.Now, intn: o.Intn, servers: map[string]*health{}}}
	c.transport = &http.Transport{
		Protocols:              &protocols,
		DialContext:            func(ctx context.Context, _, address string) (net.Conn, error) { return c.dial(ctx, address) },
		DisableCompression:     true,
		MaxResponseHeaderBytes: 16 << 10,
		IdleConnTimeout:        idleTime / 2,
		HTTP2:                  &http.HTTP2Config{SendPingTimeout: pingTime, PingTimeout: pingTime, WriteByteTimeout: attemptTime},
	}
	return c
}

// dial opens a connection and registers it, so that Client.Close closes it.
func (c *Client) dial(ctx context.Context, address string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTime)
	defer cancel()
	conn, err := c.o.Dial(ctx, address)
	if err != nil {
		return nil, &dialError{err}
	}
	return c.conns.add(conn, address)
}

// Close closes every connection. Calls under way and all later calls fail.
func (c *Client) Close() {
	c.conns.close()
	c.transport.CloseIdleConnections()
}

// Discover has a server apply operations: all or none. Once a server may have received the call, it is not repeated, and a failure is
// ErrUnknownOutcome.
func (c *Client) Discover(ctx context.Context, who policy.Principal, ops []catalog.Op) (catalog.Outcome, error) {
	if err := may(who); err != nil {
		return catalog.Outcome{}, err
	}
	body, err := c.ask(ctx, question{path: pathDiscover, body: catalog.AppendOps(nil, ops), write: true})
	if err != nil {
		return catalog.Outcome{}, err
	}
	outcome, err := catalog.DecodeOutcome(body)
	if err != nil {
		return catalog.Outcome{}, ErrUnknownOutcome
	}
	return outcome, nil
}

// Lookup queries the catalog or the key-value store.
func (c *Client) Lookup(ctx context.Context, who policy.Principal, r core.LookupRequest) (found core.Answer, err error) {
	if err := may(who); err != nil {
		return core.Answer{}, err
	}
	r.Wait = min(max(r.Wait, 0), maxWait)
	until := c.o.Now().Add(r.Wait)
	_, err = c.ask(ctx, question{
		path: pathLookup, until: until,
		compose: func() ([]byte, time.Duration) { // a repeated blocking query waits only for the remaining time
			q := r
			if r.Wait > 0 {
				q.Wait = max(until.Sub(c.o.Now()), time.Millisecond)
			}
			return appendLookup(nil, q), q.Wait
		},
		take: func(body []byte) (err error) { found, err = decodeFound(body); return err },
	})
	return found, err
}

// RenewSession renews a session. Renewing twice does no harm, so the call is repeated at another server like a query.
func (c *Client) RenewSession(ctx context.Context, who policy.Principal, id string) (s catalog.Session, err error) {
	if err := may(who); err != nil {
		return catalog.Session{}, err
	}
	_, err = c.ask(ctx, question{path: pathRenew, body: appendText(nil, id), take: func(body []byte) error {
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
	if err := may(who); err != nil {
		return nil, err
	}
	_, err = c.ask(ctx, question{path: pathServers, take: func(body []byte) (err error) {
		servers, err = decodeServers(body)
		return err
	}})
	return servers, err
}

// Join requests to become a member. It is not repeated once a server may have received it, but the caller may repeat it: a second request
// with the same node id changes nothing.
func (c *Client) Join(ctx context.Context, j JoinRequest) (JoinAnswer, error) {
	body, err := c.ask(ctx, question{path: pathJoin, body: appendJoin(nil, j), write: true})
	if err != nil {
		return JoinAnswer{}, err
	}
	answer, err := decodeJoinAnswer(body)
	if err != nil {
		return JoinAnswer{}, ErrUnknownOutcome
	}
	return answer, nil
}

// Free reports whether the server at address belongs to no cluster yet. It returns an error if the server does not answer.
func (c *Client) Free(ctx context.Context, address string) (bool, error) {
	_, err := c.attempt(ctx, address, question{path: pathServers})
	if errors.Is(err, ErrNotMember) {
		return true, nil
	}
	return false, err
}

// may returns an error unless who has full rights: servers check only the rights of the agent, not those of its callers.
func may(who policy.Principal) error {
	if who.Kind() == policy.System || who.OpenWhenAuthOff() {
		return nil
	}
	return ErrNotAllowed.WithHint("the servers know only the agent, not its callers")
}

// question is one call, and how to handle its failure.
type question struct {
	path    string
	body    []byte
	compose func() (body []byte, wait time.Duration) // if not nil, builds the body for every attempt
	until   time.Time                                // end of a blocking query
	write   bool                                     // do not repeat the call once a server may have received it
	take    func([]byte) error                       // decodes an answer; if it fails, the answer is ignored

	// Calls of any size and length; see snapshot.go.
	file    *sentFile                 // the body of the request
	receive func(*bufio.Reader) error // takes the result as it comes
	spent   func() bool               // reports whether the call cannot be repeated any more
}

// ask asks one server after the other until one has answered.
func (c *Client) ask(ctx context.Context, q question) ([]byte, error) {
	var hold <-chan time.Time // starts at the first of several consecutive failures
	last := error(ErrNoAnswer)
	var tried []string
	var held error // the answer of a server that has itself waited for a leader
	for {
		servers := c.o.Servers()
		if len(servers) == 0 {
			return nil, ErrNoServers
		}
		address, pause := c.choice.pick(servers)
		if pause == 0 {
			begun := c.o.Now()
			body, err := c.attempt(ctx, address, q)
			if err == nil {
				c.choice.well(address)
				return body, nil
			}
			if !repeatable(err, q.write) || ctx.Err() != nil || q.spent != nil && q.spent() {
				return nil, passOn(ctx, err)
			}
			last, tried = err, append(tried, address)
			c.choice.failed(address)
			c.o.Log.Debug("a server did not answer an agent's call", "server", address, "call", q.path, "error", err)
			if now := c.o.Now(); now.Sub(begun) > holdTime && now.Before(q.until) {
				hold = nil // the server was fine for a while: it had waited for a change
			} else if now.Sub(begun) > holdTime/2 && errors.Is(err, core.ErrNoLeader) && (hold != nil || !now.Before(q.until)) {
				held = err
			}
			if held != nil && !slices.ContainsFunc(servers, func(s string) bool { return !slices.Contains(tried, s) }) {
				return nil, passOn(ctx, held)
			}
		}
		if hold == nil {
			hold = c.o.After(holdTime)
		}
		select {
		case <-ctx.Done():
			return nil, passOn(ctx, last)
		case <-hold:
			return nil, passOn(ctx, last)
		case <-c.o.After(pause):
		}
	}
}

// failure is the error of a failed attempt.
type failure struct {
	err    error
	unseen bool // no server has started to process the call
}

func (f *failure) Error() string { return f.err.Error() }
func (f *failure) Unwrap() error { return f.err }

// repeatable reports whether a failed call may be tried at another server.
func repeatable(err error, write bool) bool {
	var f *failure
	if !errors.As(err, &f) {
		return false
	}
	kind := fault.From(f.err).Kind
	if f.unseen {
		return kind == fault.Unavailable || kind == fault.Exhausted
	}
	return !write && kind == fault.Unavailable
}

// passOn returns the error for the caller.
func passOn(ctx context.Context, err error) error {
	var f *failure
	if errors.As(err, &f) {
		err = f.err
	}
	if ctx.Err() != nil && !errors.Is(err, ErrUnknownOutcome) {
		return context.Cause(ctx)
	}
	return err
}

// attempt calls one server. Every error is a *failure, or a fault that the server has returned.
func (c *Client) attempt(ctx context.Context, address string, q question) ([]byte, error) {
	body, wait := q.body, time.Duration(0)
	if q.compose != nil {
		body, wait = q.compose()
	}
	if q.spent == nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, attemptTime+wait)
		defer cancel()
	}
	var sent atomic.Bool
	traced := httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { sent.Store(true) }})
	r, err := http.NewRequestWithContext(traced, http.MethodPost, "http://"+address+q.path, bytes.NewReader(body))
	if err != nil {
		return nil, ErrNoServers.WithHint("the address of a server is not host:port")
	}
	if q.write {
		r.GetBody = nil // net/http must not send it twice
	}
	if q.file != nil {
		r.Body, r.ContentLength = q.file, -1
	}
	r.Header.Set("Content-Type", contentType)
	answer, err := c.exchange(r, q.receive)
	if errors.Is(err, errNoCall) {
		return nil, &failure{err: err, unseen: true}
	}
	if err != nil {
		c.o.Log.Debug("an agent's call broke", "server", address, "error", err)
		lost := &failure{err: c.cause(address, err), unseen: !sent.Load()}
		if errors.Is(err, ErrBadAnswer) || errors.Is(err, ErrTooLarge) {
			lost.err = err
		}
		if q.write && sent.Load() {
			lost.err = ErrUnknownOutcome
		}
		return nil, lost
	}
	c.conns.accepted(address)
	return c.judge(q, answer)
}

// cause returns the reason why a server could not be called.
func (c *Client) cause(address string, err error) error {
	var d *dialError
	if alert := c.conns.refusal(address); alert != nil && !errors.As(err, &d) {
		return ErrRefused.WithHint("%s says %q. It requires a certificate from a CA in its ca_file: set tls.defaults.cert_file and key_file", address, alert.Error())
	}
	var (
		unknown x509.UnknownAuthorityError
		invalid x509.CertificateInvalidError
		other   x509.HostnameError
	)
	if errors.As(err, &unknown) || errors.As(err, &invalid) || errors.As(err, &other) {
		return ErrDistrust.WithHint("%s: %s; see tls.defaults.ca_file", address, plain(err))
	}
	if c.o.Plain && !errors.As(err, &d) {
		return ErrNoAnswer.WithHint("%s: %s. This agent speaks plain text; if the servers have certificates, it needs them too: tls.defaults.ca_file, cert_file and key_file", address, plain(err))
	}
	return ErrNoAnswer.WithHint("%s: %s", address, plain(err))
}

// dialError is the error of a failed connection attempt.
type dialError struct{ err error }

func (e *dialError) Error() string { return e.err.Error() }
func (e *dialError) Unwrap() error { return e.err }

// plain returns the text of an error without the prefix of net/http.
func plain(err error) string {
	var d *dialError
	if errors.As(err, &d) {
		return d.Error()
	}
	return "the connection broke"
}

// exchange sends a request and reads the whole answer, or has receive take the result as it comes.
func (c *Client) exchange(r *http.Request, receive func(*bufio.Reader) error) ([]byte, error) {
	response, err := c.transport.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode == http.StatusNotFound {
		return nil, errNoCall
	}
	if response.StatusCode != http.StatusOK || response.Header.Get("Content-Type") != contentType {
		return nil, ErrBadAnswer.WithHint("it answered with status %d", response.StatusCode)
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

// judge decodes an answer.
func (c *Client) judge(q question, answer []byte) ([]byte, error) {
	r := reader{wire.Reader{B: answer}}
	switch head := r.Byte(); {
	case r.Bad || head > answerRefused:
		if q.write {
			return nil, &failure{err: ErrUnknownOutcome}
		}
		return nil, &failure{err: ErrBadAnswer}
	case head != answerDone:
		f, err := decodeFault(r.B)
		if err == nil {
			return nil, &failure{err: f, unseen: head == answerRefused}
		}
		if q.write {
			err = ErrUnknownOutcome
		}
		return nil, &failure{err: err}
	}
	if q.take != nil {
		if err := q.take(r.B); err != nil {
			return nil, &failure{err: err}
		}
	}
	return r.B, nil
}
