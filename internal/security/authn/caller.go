package authn

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"time"

	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/security/usage"
)

// handshakes is the client that all handshakes count as, because their callers are not authenticated.
const handshakes = "\x00handshakes"

var errHungUp = errors.New("the client closed the connection while it waited for its handshake")

// CallerOf returns the caller that the expensive work of a connection counts toward.
func CallerOf(c net.Conn) turns.Caller {
	own, ok := underlying(c)
	if !ok {
		return turns.Caller{}
	}
	return own.Caller()
}

// Caller is like CallerOf. Package budget finds it in a Reader.
func (c *conn) Caller() turns.Caller {
	return turns.Caller{Queue: c.queue, Client: c.live.Principal.Name(), Host: c.host, Connection: c}
}

// CallerFromContext is like CallerOf for the connection of a request. It returns the zero Caller
// outside the handlers that PrincipalFromContext supports.
func CallerFromContext(ctx context.Context) turns.Caller {
	if c, ok := ReaderFromContext(ctx).(*conn); ok {
		caller := c.Caller()
		caller.Meter = usage.From(ctx)
		return caller
	}
	return turns.Caller{}
}

// Accepted is for turns.Caller.Connected.
func (c *conn) Accepted() time.Time { return c.accepted }

// Usage is for usage.ConnOf.
func (c *conn) Usage() *usage.Conn { return c.usage }

// caller returns the name under which an incoming connection is counted.
func (l *Live) caller() usage.Caller {
	who := l.Principal
	switch name := cmp.Or(who.Name(), l.Subject.CommonName); {
	case who.Kind() != policy.Holder || name == "":
	case who.MayBeSubject() || who.IsAdmin():
		return usage.Caller{Kind: usage.Subject, Name: name}
	default:
		return usage.Caller{Kind: usage.Certificate, Name: name}
	}
	if tcp, ok := l.Remote.(*net.TCPAddr); ok {
		return usage.Caller{Kind: usage.Address, Name: tcp.IP.String()}
	}
	return usage.Caller{Kind: usage.Address, Name: "unix"}
}

// handshakeWork lets a handshake compute only during a turn, and wait for the network only outside it.
type handshakeWork struct {
	ctx   context.Context
	work  *turns.Work
	begun bool // the handshake has had a turn
}

// handshake runs the TLS handshake of c. Members, probes and scrapes never wait for a turn.
func (g *Gate) handshake(ctx context.Context, c *conn, secured *tls.Conn) error {
	if side := g.options.Side; side != PeerSide && side != ProbeSide && side != MetricsSide {
		work := turns.Begin(turns.Caller{Queue: c.queue, Client: handshakes, Host: c.host, Connection: c})
		c.handshake = &handshakeWork{ctx: ctx, work: work}
		defer func() {
			c.handshake = nil
			work.End()
		}()
	}
	return secured.HandshakeContext(ctx)
}

// read reads from socket, and returns when the handshake has a turn to process the data.
func (h *handshakeWork) read(socket net.Conn, b []byte) (int, error) {
	h.work.Pause()
	n, err := socket.Read(b)
	if err == nil {
		err = h.work.Take(h.ctx)
	}
	if err == nil && !h.begun && hungUp(socket) { // a client needs the server's reply to its first message
		h.work.Abandon()
		err = errHungUp
	}
	if h.begun = true; err != nil {
		return 0, err
	}
	return n, nil
}
