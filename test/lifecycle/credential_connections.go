package lifecycle

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"filippo.io/age"
)

// This file has the requests that the holder of a certificate sends to a member.

var (
	// errRefused is a decision of the cluster against a credential.
	errRefused = errors.New("it is refused")
	// errClosed is how a member refuses a certificate. In TLS 1.3 the client's handshake has
	// succeeded by then.
	errClosed = fmt.Errorf("%w: the member has closed the connection", errRefused)
	// errNotFound is a refusal with the status 404.
	errNotFound = fmt.Errorf("%w: not found", errRefused)
)

// requestLimit is how long one try may take.
const requestLimit = 30 * time.Second

// request is sent with a client certificate.
type request struct {
	method, path string // openStream replaces $NAME and $RECIPIENT in the path
	body         string
	agent        bool // it is the RPC of Consul agents, at the peer port
	consul       bool // it goes to the port of the Consul API
}

var (
	statusRequest  = &request{method: http.MethodGet, path: "/holdfast/v1/status"}
	versionRequest = &request{method: http.MethodGet, path: "/version"}
	kmsRequest     = &request{method: http.MethodGet, path: "/holdfast/v1/kms/status"}
	agentRequest   = &request{method: http.MethodPost, path: "/agent/1/servers", agent: true}
	watchRequest   = &request{method: http.MethodPost, path: "/v3/watch", body: `{"create_request":{"key":"ZGF0YS8=","range_end":"ZGF0YTA="}}`}
	followRequest  = &request{method: http.MethodGet, path: "/holdfast/v1/follow?standby=$NAME&recipient=$RECIPIENT&cluster=0&after=0&term=0"}
)

// anyServer returns a configuration that does not verify members. A holder that has missed a
// rotation must be refused by the cluster, and not by its own stale roots.
func anyServer() *tls.Config {
	return &tls.Config{InsecureSkipVerify: true}
}

// connect opens one connection, which is never opened again.
func (r *request) connect(h *host, cert *tls.Certificate) (connection, error) {
	address, config := strings.TrimPrefix(h.url, "https://"), anyServer()
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return cert, nil }
	if r.consul {
		address = h.consul
	}
	ctx, cancel := context.WithTimeout(context.Background(), requestLimit)
	defer cancel()
	if r.agent {
		address, config.NextProtos = h.peer, []string{"holdfast-agent/1"}
	}
	conn, err := (&tls.Dialer{Config: config}).DialContext(ctx, "tcp", address)
	if err != nil || !r.agent {
		return http1Connection{conn, bufio.NewReader(conn)}, err
	}
	// net/http does not know the agents' protocol, so it must not see the TLS connection.
	transport := &http.Transport{Protocols: new(http.Protocols), DialContext: func(context.Context, string, string) (net.Conn, error) {
		return struct{ net.Conn }{conn}, nil
	}}
	transport.Protocols.SetUnencryptedHTTP2(true)
	return transport.NewClientConn(ctx, "http", address)
}

// A connection carries requests until the member or the test closes it.
type connection interface {
	http.RoundTripper
	io.Closer
}

// http1Connection replaces http.ClientConn for HTTP/1, which closes its connection if its writing
// goroutine is delayed by 50 ms. That would look like a revocation.
type http1Connection struct {
	net.Conn
	responses *bufio.Reader
}

func (c http1Connection) RoundTrip(r *http.Request) (*http.Response, error) {
	defer context.AfterFunc(r.Context(), func() { c.Close() })()
	if err := r.Write(c); err != nil {
		return nil, err
	}
	return http.ReadResponse(c.responses, r)
}

// begin sends the request, and returns the answer with its body unread.
func (r *request) begin(ctx context.Context, conn connection) (*http.Response, error) {
	message, err := http.NewRequestWithContext(ctx, r.method, "http://127.0.0.1"+r.path, strings.NewReader(r.body))
	if err != nil {
		return nil, err
	}
	if message.Header.Set("Content-Type", "application/json"); r.agent {
		message.Header.Set("Content-Type", "application/x-holdfast-agent")
	}
	response, err := conn.RoundTrip(message)
	if err != nil && ctx.Err() == nil {
		err = fmt.Errorf("%w: %w", errClosed, err)
	}
	return response, err
}

// send returns the body of a successful answer.
func (r *request) send(conn connection) ([]byte, error) {
	ctx, cancel := context.WithTimeout(context.Background(), requestLimit)
	defer cancel()
	body, err := readAnswer(r.begin(ctx, conn))
	if err == nil && r.agent && (len(body) == 0 || body[0] != 0) { // the first byte is the outcome
		err = fmt.Errorf("%s answers %q", r.path, body)
	}
	return body, err
}

// once sends the request on a new connection.
func (r *request) once(h *host, cert *tls.Certificate) error {
	conn, err := r.connect(h, cert)
	if err != nil {
		return err
	}
	defer conn.Close()
	_, err = r.send(conn)
	return err
}

// readAnswer returns the body of an answer, and an error unless its status is 200.
func readAnswer(response *http.Response, err error) ([]byte, error) {
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	switch status := response.StatusCode; {
	case err != nil || status == http.StatusOK:
		return body, err
	case status == http.StatusNotFound:
		return body, fmt.Errorf("%w: %s", errNotFound, body)
	case status == http.StatusUnauthorized || status == http.StatusForbidden:
		return body, fmt.Errorf("%w: %s", errRefused, body)
	}
	return body, fmt.Errorf("%s: %s", response.Status, body)
}

// openConnection connects with a credential's newest certificate. closed sends another request on
// that connection, so no idle timeout can close it.
func (w *world) openConnection(c *credential, h *host) (closed func() bool, stop func()) {
	var conn connection
	err := w.attempt(c, func() (err error) {
		if conn, err = c.kind.request.connect(h, c.newest()); err != nil {
			return err
		}
		if _, err = c.kind.request.send(conn); err != nil {
			conn.Close()
		}
		return err
	})
	if err != nil {
		failf("%s cannot connect to %s: %v", c, h, err)
	}
	return func() bool {
		_, err := c.kind.request.send(conn)
		return errors.Is(err, errClosed)
	}, func() { conn.Close() }
}

// openStream opens the stream of a credential with its newest certificate, and reads the stream.
func (w *world) openStream(c *credential, h *host) (closed func() bool, stop func()) {
	identity, err := age.GenerateHybridIdentity()
	if err != nil {
		failf("%v", err)
	}
	r := *c.kind.stream
	r.path = strings.NewReplacer("$NAME", c.name, "$RECIPIENT", identity.Recipient().String()).Replace(r.path)
	var conn connection
	var response *http.Response
	err = w.attempt(c, func() (err error) {
		if conn, err = r.connect(h, c.newest()); err != nil {
			return err
		}
		limit := time.AfterFunc(requestLimit, func() { conn.Close() })
		defer limit.Stop()
		if response, err = r.begin(context.Background(), conn); err != nil || response.StatusCode != http.StatusOK {
			_, err = readAnswer(response, err)
			conn.Close()
		}
		return err
	})
	if err != nil {
		failf("%s cannot open its stream at %s: %v", c, h, err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer response.Body.Close()
		_, _ = io.Copy(io.Discard, response.Body) // any end counts
	}()
	return func() bool {
		select {
		case <-done:
			return true
		default:
			return false
		}
	}, func() { conn.Close(); <-done }
}
