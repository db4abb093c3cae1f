package replica

import (
	"net"
	"sync/atomic"
	"time"
)

// traffic counts the traffic exchanged with one peer since startup, over both inbound and outbound
// links. Its fields are atomic so that links can update them without locking.
type traffic struct {
	sent, received atomic.Uint64 // bytes
	malformed      atomic.Uint64 // connections that were closed because of malformed data
	disconnects    atomic.Uint64 // links that have been closed
	heard          atomic.Int64  // arrival time of the last frame, in Unix nanoseconds; 0 if none has arrived
}

// trafficOf returns the traffic counters for a member.
func (t *transport) trafficOf(id uint64) *traffic {
	t.mu.Lock()
	defer t.mu.Unlock()
	c := t.traffic[id]
	if c == nil {
		c = new(traffic)
		t.traffic[id] = c
	}
	return c
}

// countedConn is a net.Conn that counts the bytes sent and received.
type countedConn struct {
	net.Conn
	counts *traffic
}

func (t *transport) counted(conn net.Conn, member uint64) countedConn {
	return countedConn{conn, t.trafficOf(member)}
}

// Read implements net.Conn.
func (c countedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.counts.received.Add(uint64(n))
	return n, err
}

// Write implements net.Conn.
func (c countedConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	c.counts.sent.Add(uint64(n))
	return n, err
}

// describe copies the counters into s.
func (c *traffic) describe(s *PeerStatus) {
	s.SentBytes, s.ReceivedBytes = c.sent.Load(), c.received.Load()
	s.ReceiveFailures, s.Disconnects = c.malformed.Load(), c.disconnects.Load()
	if at := c.heard.Load(); at != 0 {
		s.HeardAt = time.Unix(0, at)
	}
}
