package agentapi

import (
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// alertWait limits how long a connection whose first writes failed is read for the server's alert.
const alertWait = time.Second

// conns are the open connections of a client.
type conns struct {
	mu     sync.Mutex // a leaf
	open   map[*openConn]struct{}
	closed bool
	// refused holds the TLS alerts with which servers refused a connection, by address. In TLS 1.3 they come after the handshake.
	refused map[string]error
}

type openConn struct {
	net.Conn
	of      *conns
	address string
	// answered is set once the server has sent data, which shows that it accepted the connection.
	answered atomic.Bool
}

// Read reads from the connection, and records the reason if the server refuses this agent.
func (c *openConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 {
		c.answered.Store(true)
	}
	var alert *net.OpError
	if errors.As(err, &alert) && alert.Op == "remote error" { // crypto/tls uses this name for alerts from the other end
		c.of.mu.Lock()
		defer c.of.mu.Unlock()
		if c.of.refused == nil {
			c.of.refused = map[string]error{}
		}
		c.of.refused[c.address] = alert.Err
	}
	return n, err
}

// Write writes to the connection. A server that rejects this agent sends an alert and closes, so a
// write can fail before any read has seen the alert. Write then reads it, because net/http closes
// the connection as soon as a write fails.
func (c *openConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	if err != nil && !c.answered.Load() && c.SetReadDeadline(time.Now().Add(alertWait)) == nil {
		_, _ = c.Read(make([]byte, 1)) // Read records the alert, if there is one.
	}
	return n, err
}

// refusal returns the reason why the server at an address has refused this agent; nil if it has answered since.
func (s *conns) refusal(address string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.refused[address]
}

// accepted removes the refusal of a server.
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

func (s *conns) add(conn net.Conn, address string) (net.Conn, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		_ = conn.Close() // nothing has been sent on it
		return nil, net.ErrClosed
	}
	if s.open == nil {
		s.open = map[*openConn]struct{}{}
	}
	c := &openConn{Conn: conn, of: s, address: address}
	s.open[c] = struct{}{}
	return c, nil
}

// close closes every connection, including those that are opened later.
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
