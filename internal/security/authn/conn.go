package authn

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"sync/atomic"
)

// conn is the socket below every accepted or dialled connection. Until the handshake is over, one goroutine owns it. After that, live,
// chain and identity do not change.
type conn struct {
	net.Conn
	registry *Registry
	closed   atomic.Bool
	ended    func() // if not nil, called once when it is closed

	head   []byte // read by sniff, not returned by Read yet
	budget int    // bytes that may still be read before the handshake is over; negative: no bound
	out    records

	live       Live
	chain      []*x509.Certificate // verified, leaf first, ends with the anchor; nil without a certificate
	identity   *Identity           // the identity that verified chain
	shown      *x509.Certificate   // of a client of the public side that has its key; not verified
	late       bool                // see proof
	cluster    uint64              // the cluster in a peer certificate of Holdfast's own member issuer
	encrypted  bool
	serverName string // what the client asked for (SNI)
}

var errHandshakeTooLong = errors.New("the handshake has more bytes than allowed")

// Read first returns the bytes that sniff has read.
func (c *conn) Read(b []byte) (int, error) {
	if len(c.head) > 0 {
		n := copy(b, c.head)
		if c.head = c.head[n:]; len(c.head) == 0 {
			c.head = nil
		}
		return n, nil
	}
	if c.budget < 0 {
		return c.Conn.Read(b)
	}
	if c.budget == 0 {
		return 0, errHandshakeTooLong
	}
	n, err := c.Conn.Read(b[:min(len(b), c.budget)])
	c.budget -= n
	return n, err
}

// Write writes to the socket, unless records are being gathered.
func (c *conn) Write(b []byte) (int, error) { return c.out.write(c.Conn, b) }

// Close closes the socket and removes the connection from the registry.
func (c *conn) Close() error {
	if c.closed.Swap(true) {
		return nil
	}
	err := c.Conn.Close()
	c.registry.remove(c)
	if c.ended != nil {
		c.ended()
	}
	return err
}

// Closed reports whether the connection has been closed by this end.
func (c *conn) Closed() bool { return c.closed.Load() }

// underlying returns the conn below a connection that was passed to a server.
func underlying(c net.Conn) (*conn, bool) {
	if t, ok := c.(*tls.Conn); ok {
		c = t.NetConn()
	}
	own, ok := c.(*conn)
	return own, ok
}

// Inspect describes a connection that a gate has accepted or Dial has made; ok is false for any other.
func Inspect(c net.Conn) (Live, bool) {
	own, ok := underlying(c)
	if !ok {
		return Live{}, false
	}
	return own.live, true
}

// PeerIdentity returns the cluster and member ids that the other end has proved with a certificate of the cluster's own member issuer.
// ok is false for every other connection: etcd's peer certificates, auto-tls and plain text prove no id.
func PeerIdentity(c net.Conn) (cluster, member uint64, ok bool) {
	own, found := underlying(c)
	if !found || own.live.Member == 0 {
		return 0, 0, false
	}
	return own.cluster, own.live.Member, true
}

// Unrenewed reports whether the other end is a member that has shown an expired certificate, and the log has no newer key of it yet.
func Unrenewed(c net.Conn) bool {
	own, ok := underlying(c)
	return ok && own.live.Expired && own.identity.current.Load().pinned(own.chain[0])
}
