package authn

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/security/usage"
)

// conn wraps the socket of every accepted or dialed connection. A single goroutine owns the conn
// until the handshake completes. After the handshake, the fields live, chain and identity are
// immutable.
type conn struct {
	net.Conn
	registry *Registry
	closed   atomic.Bool // Close has begun
	shut     atomic.Bool // the socket is closed
	onClose  func()      // if not nil, called once on Close

	host      string         // see addressOf
	accepted  time.Time      // zero for a connection that was dialed
	queue     *turns.Queue   // nil if the connection's work never waits
	handshake *handshakeWork // set while the TLS handshake takes turns

	head   []byte // bytes read by sniff and not yet returned by Read
	budget int    // bytes that the handshake may still read; negative means unlimited
	out    records

	live           Live
	usage          *usage.Conn         // nil unless the connection has come from a client
	chain          []*x509.Certificate // verified chain from leaf to anchor; nil without a certificate
	identity       *Identity           // the identity that verified chain
	unverifiedCert *x509.Certificate   // unverified certificate of a public-side client, which has proved possession of the key
	late           bool                // see verifiedPeer.late
	cluster        uint64              // cluster ID from a peer certificate issued by Holdfast's member issuer
	encrypted      bool
	enrolled       bool              // an Enrolled verified chain
	presented      *x509.Certificate // own certificate on an agent RPC connection that an Enrolled opened
	serverName     string            // server name requested by the client (SNI)
	asMember       bool              // the client offered only PeerProtocol
}

var errHandshakeTooLong = errors.New("the handshake exceeds the size limit")

// Read returns any bytes buffered by sniff before reading from the socket.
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
	b = b[:min(len(b), c.budget)]
	var n int
	var err error
	if h := c.handshake; h != nil {
		n, err = h.read(c.Conn, b)
	} else {
		n, err = c.Conn.Read(b)
	}
	c.budget -= n
	return n, err
}

// Write writes to the socket, or buffers b while TLS records are being coalesced.
func (c *conn) Write(b []byte) (int, error) {
	if h := c.handshake; h != nil {
		h.work.Pause()
	}
	return c.out.write(c.Conn, b)
}

// Close closes the socket and removes the connection from the registry.
func (c *conn) Close() error {
	if c.closed.Swap(true) {
		return nil
	}
	err := c.Conn.Close()
	c.shut.Store(true)
	c.registry.remove(c)
	if c.onClose != nil {
		c.onClose()
	}
	return err
}

// Closed reports whether the connection has been closed locally. It is false until the socket is
// closed, because the memory budget then clears the responses that were being written.
func (c *conn) Closed() bool { return c.shut.Load() }

// underlying returns the conn beneath a connection that was passed to a server.
func underlying(c net.Conn) (*conn, bool) {
	if t, ok := c.(*tls.Conn); ok {
		c = t.NetConn()
	}
	own, ok := c.(*conn)
	return own, ok
}

// Inspect describes a connection accepted by a gate or opened by Dial. It returns false for any
// other connection.
func Inspect(c net.Conn) (Live, bool) {
	own, ok := underlying(c)
	if !ok {
		return Live{}, false
	}
	return own.live, true
}

// PeerIdentity returns the cluster and member IDs that the peer proved with a certificate from the
// cluster's member issuer. ok is false for all other connections, because etcd peer certificates,
// auto-tls and plaintext do not prove an ID.
func PeerIdentity(c net.Conn) (cluster, member uint64, ok bool) {
	own, found := underlying(c)
	if !found || own.live.Member == 0 {
		return 0, 0, false
	}
	return own.cluster, own.live.Member, true
}

// Unrenewed reports whether the peer is a member that presented an expired certificate and whose
// new key has not yet been committed to the Raft log.
func Unrenewed(c net.Conn) bool {
	own, ok := underlying(c)
	return ok && own.live.Expired && own.identity.current.Load().pinned(own.chain[0])
}
