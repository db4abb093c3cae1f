package agentapi

import (
	"errors"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// alertWait is how long to wait for the server's TLS alert after the first write on a connection
// fails.
const alertWait = time.Second

// conns tracks the open connections of a client.
type conns struct {
	mu     sync.Mutex // leaf lock
	open   map[*openConn]struct{}
	closed bool
	// refused holds the TLS alert with which each server rejected a connection, by address. In TLS
	// 1.3, the alert arrives after the handshake.
	refused map[string]error
}

type openConn struct {
	net.Conn
	of      *conns
	address string
	pool    *generation
	// answered is set once the server has sent data, which shows that it accepted the connection.
	answered atomic.Bool
}

// Read reads from the connection, and records the TLS alert if the server rejects this agent.
func (c *openConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 {
		c.answered.Store(true)
	}
	var alert *net.OpError
	if errors.As(err, &alert) && alert.Op == "remote error" { // crypto/tls uses this Op for alerts from the peer
		c.of.mu.Lock()
		defer c.of.mu.Unlock()
		if c.of.refused == nil {
			c.of.refused = map[string]error{}
		}
		c.of.refused[c.address] = alert.Err
	}
	return n, err
}

// Write writes to the connection. A server that rejects this agent sends an alert and closes the
// connection, so a write can fail before any read has seen the alert. After a failed write, Write
// reads the alert, because net/http closes the connection as soon as a write fails.
func (c *openConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	if err != nil && !c.answered.Load() && c.SetReadDeadline(time.Now().Add(alertWait)) == nil {
		_, _ = c.Read(make([]byte, 1)) // Read records the alert, if there is one.
	}
	return n, err
}

// refusal returns the alert with which the server at address rejected this agent, or nil if the
// server has responded since then.
func (s *conns) refusal(address string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.refused[address]
}

// accepted clears the recorded alert of a server.
func (s *conns) accepted(address string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.refused, address)
}

// Close closes the connection and removes it from the client.
func (c *openConn) Close() error {
	c.of.mu.Lock()
	delete(c.of.open, c)
	c.of.mu.Unlock()
	return c.Conn.Close()
}

func (s *conns) add(conn net.Conn, address string, g *generation) (net.Conn, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		_ = conn.Close() // nothing has been sent yet
		return nil, net.ErrClosed
	}
	if s.open == nil {
		s.open = map[*openConn]struct{}{}
	}
	c := &openConn{Conn: conn, of: s, address: address, pool: g}
	s.open[c] = struct{}{}
	return c, nil
}

func (s *conns) list() []*openConn {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Keys(s.open))
}

// close closes all open connections and rejects any that are opened later.
func (s *conns) close() {
	s.mu.Lock()
	s.closed = true
	open := s.open
	s.open = nil
	s.mu.Unlock()
	for c := range open {
		_ = c.Conn.Close() // the reader gets the error
	}
}
