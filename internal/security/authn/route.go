package authn

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
)

// route is the net.Listener for one protocol behind a gate.
type route struct {
	gate      *Gate
	conns     chan net.Conn
	once      sync.Once
	done      chan struct{}
	delivered atomic.Uint64
}

// Accept returns the next connection of this protocol.
func (r *route) Accept() (net.Conn, error) {
	select {
	case c := <-r.conns:
		return c, nil
	case <-r.done:
		return nil, net.ErrClosed
	}
}

// Close closes only this route. The gate continues to serve its other routes.
func (r *route) Close() error {
	r.once.Do(func() { close(r.done) })
	return nil
}

// Addr returns the address of the gate's socket.
func (r *route) Addr() net.Addr { return r.gate.Addr() }

var errNotServed = errors.New("unsupported protocol")

// errServerStopped means that the server behind a route stopped before the gate did, as happens
// during shutdown.
var errServerStopped = errors.New("the server behind this port has stopped")

func (r *route) deliver(ctx context.Context, c net.Conn) error {
	select {
	case r.conns <- c:
		r.delivered.Add(1)
		return nil
	case <-r.done:
		return errServerStopped
	case <-ctx.Done():
		return fmt.Errorf("no server accepted the connection: %w", ctx.Err())
	}
}

func (g *Gate) serves(r Routes) bool { return g.options.Routes&r != 0 }

// protocols returns the ALPN protocols that the gate supports, given the client's offer. Streams
// are not translated, so the server behind the gate receives the client's protocol unchanged.
// HTTP/1.1 is preferred for streams because every web server supports HTTP/1.1.
func (g *Gate) protocols(offered []string) []string {
	switch {
	case g.serves(ServeStream) && slices.Contains(offered, protocolHTTP):
		return []string{protocolHTTP}
	case g.serves(ServeStream):
		return offered[:min(1, len(offered))]
	case g.serves(ServePeer) && g.serves(ServeWeb):
		return []string{PeerProtocol, protocolH2, protocolHTTP}
	case g.serves(ServeAgent):
		return []string{PeerProtocol, AgentProtocol}
	case g.serves(ServePeer):
		return []string{PeerProtocol}
	case g.serves(ServeWeb):
		return []string{protocolH2, protocolHTTP}
	}
	return []string{protocolH2}
}

// secureRoute chooses the route by the client's ALPN offer: h2 alone means gRPC, h2 with http/1.1
// means a web client, and no ALPN means HTTP/1.1.
func (g *Gate) secureRoute(negotiated string, offered []string) (*route, error) {
	web := slices.Contains(offered, protocolHTTP)
	switch {
	case g.serves(ServeStream):
		return g.routes[4], nil
	case negotiated == PeerProtocol:
		return g.routes[2], nil
	case negotiated == AgentProtocol:
		return g.routes[3], nil
	case g.serves(ServePeer) && !g.serves(ServeWeb):
		return nil, fmt.Errorf("%w: the client offered %q, but this port supports only %s", errNotServed, offered, PeerProtocol)
	case g.serves(ServePeer):
		return g.routes[1], nil
	case negotiated == protocolH2 && g.serves(ServeGRPC) && (!web || !g.serves(ServeWeb)):
		return g.routes[0], nil
	case g.serves(ServeWeb):
		return g.routes[1], nil
	}
	return nil, fmt.Errorf("%w: the client offered %q, but this port supports only gRPC (h2)", errNotServed, offered)
}

const (
	tlsHandshakeRecord = 0x16
	http2Preface       = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
)

// plainRoute selects the route for a plaintext connection. If the gate has several routes, the
// protocol is detected from the first bytes of the connection.
func (g *Gate) plainRoute(ctx context.Context, c *conn) (*route, error) {
	switch g.options.Routes {
	case ServeGRPC:
		return g.routes[0], nil
	case ServeWeb:
		return g.routes[1], nil
	case ServePeer:
		return g.routes[2], nil
	case ServeGRPC | ServeWeb:
		head, err := sniff(ctx, c, func(b []byte) bool { return len(b) < len(http2Preface) && strings.HasPrefix(http2Preface, string(b)) })
		if err != nil {
			return nil, err
		}
		if bytes.HasPrefix(head, []byte(http2Preface)) {
			return g.routes[0], nil
		}
		return g.routes[1], nil
	}
	head, err := sniff(ctx, c, func(b []byte) bool { return len(b) == 0 })
	if err != nil {
		return nil, err
	}
	// Every HTTP method and the HTTP/2 preface start with a capital letter. A TLS client receives an
	// HTTP error, from which ProbeClusterID learns that a server is running.
	if head[0] >= 'A' && head[0] <= 'Z' || head[0] == tlsHandshakeRecord {
		if g.serves(ServeAgent) {
			return g.routes[3], nil
		}
		return g.routes[1], nil
	}
	return g.routes[2], nil
}

// sniff reads ahead while undecided returns true. Later calls to c.Read replay these bytes.
func sniff(ctx context.Context, c *conn, undecided func([]byte) bool) ([]byte, error) {
	stop := context.AfterFunc(ctx, func() { c.Close() })
	defer stop()
	head := c.head
	c.head = nil
	var buf [len(http2Preface)]byte
	for undecided(head) {
		n, err := c.Read(buf[:len(buf)-len(head)])
		head = append(head, buf[:n]...)
		if err != nil && undecided(head) {
			if errors.Is(err, io.EOF) && len(head) == 0 {
				return nil, errNoData
			}
			if ctx.Err() != nil {
				return nil, fmt.Errorf("the client did not send enough data within %s to detect the protocol: %w", handshakeTimeout, err)
			}
			return nil, err
		}
	}
	c.head = head
	if !stop() && ctx.Err() != nil {
		return nil, ctx.Err()
	}
	return head, nil
}

// errNoData means that the client closed the connection without sending anything, as a TCP health
// probe does.
var errNoData = errors.New("the client closed the connection without sending data")
