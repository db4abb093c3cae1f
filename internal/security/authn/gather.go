package authn

import (
	"crypto/tls"
	"net"
	"sync"
	"sync/atomic"
)

// recordBytes is the maximum payload of a TLS record.
const recordBytes = 16 << 10

// coalescingConn is a TLS connection that sends all records of a Write in one system call.
// crypto/tls makes one system call per record, which accounts for 20% of the cost of sending a list
// response or a large batch of events.
type coalescingConn struct {
	net.Conn
	below *conn
	state atomic.Int32
}

// States of a coalescingConn.
const (
	gatherIdle = iota
	gatherWriting
	gatherClosed
)

// coalesceWrites wraps c so that its writes are coalesced. below is the socket beneath c. Only one
// goroutine may write at a time.
func coalesceWrites(c net.Conn, below *conn) net.Conn {
	if _, secured := c.(*tls.Conn); !secured {
		return c
	}
	return &coalescingConn{Conn: c, below: below}
}

// Write returns once all of b has been written to the socket.
func (g *coalescingConn) Write(b []byte) (int, error) {
	if len(b) <= recordBytes {
		return g.Conn.Write(b)
	}
	if !g.state.CompareAndSwap(gatherIdle, gatherWriting) {
		return 0, net.ErrClosed
	}
	defer g.state.CompareAndSwap(gatherWriting, gatherIdle)
	g.below.out.hold()
	n, err := g.Conn.Write(b)
	if failed := g.below.out.release(g.below.Conn); failed != nil {
		return 0, failed
	}
	return n, err
}

// Close interrupts a write that is blocked on the client. crypto/tls interrupts only its own
// in-progress writes. If no such write exists, crypto/tls first sends an alert, which would block
// behind the buffered records.
func (g *coalescingConn) Close() error {
	if g.state.Swap(gatherClosed) == gatherWriting {
		return g.below.Close()
	}
	return g.Conn.Close()
}

// records buffers the records that TLS writes to a socket. The reading goroutine may also write an
// alert or a key update. The order of all writes is preserved.
type records struct {
	mu      sync.Mutex // held while writing to the socket
	pending *[]byte    // nil when not buffering
	err     error      // sticky: TLS assumes that the failed records were sent, so nothing may follow them
}

var recordBuffers = sync.Pool{New: func() any { return new([]byte) }}

func (r *records) hold() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.pending = recordBuffers.Get().(*[]byte)
}

func (r *records) write(socket net.Conn, b []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.err != nil:
		return 0, r.err
	case r.pending == nil:
		return socket.Write(b)
	}
	*r.pending = append(*r.pending, b...)
	return len(b), nil
}

func (r *records) release(socket net.Conn) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(*r.pending) > 0 {
		_, r.err = socket.Write(*r.pending)
	}
	*r.pending = (*r.pending)[:0]
	recordBuffers.Put(r.pending)
	r.pending = nil
	return r.err
}
