package authn

import (
	"crypto/tls"
	"net"
	"sync"
	"sync/atomic"
)

// recordBytes is the most that a record of TLS holds.
const recordBytes = 16 << 10

// gathering is a TLS connection that sends all records of one Write with one system call. crypto/tls makes one for each record, which is
// a fifth of the cost of a list, or of many events.
type gathering struct {
	net.Conn
	below *conn
	state atomic.Int32
}

// The states of a gathering.
const (
	gatherIdle = iota
	gatherWriting
	gatherClosed
)

// gather returns c, which is above below, with gathered writes. Only one goroutine at a time may write.
func gather(c net.Conn, below *conn) net.Conn {
	if _, secured := c.(*tls.Conn); !secured {
		return c
	}
	return &gathering{Conn: c, below: below}
}

// Write returns when all of b has been given to the socket.
func (g *gathering) Write(b []byte) (int, error) {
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

// Close ends a write that waits for the client. crypto/tls does that only for a write that it knows to be under way: otherwise it sends an
// alert first, which would wait behind the records.
func (g *gathering) Close() error {
	if g.state.Swap(gatherClosed) == gatherWriting {
		return g.below.Close()
	}
	return g.Conn.Close()
}

// records keeps back what TLS writes to a socket. The goroutine that reads may write too, an alert or a new key: that stays in order.
type records struct {
	mu   sync.Mutex // held while the socket is written
	held *[]byte    // nil: nothing is kept back
	err  error      // TLS takes records for sent that were not, so nothing may follow them
}

var recordBuffers = sync.Pool{New: func() any { return new([]byte) }}

func (r *records) hold() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.held = recordBuffers.Get().(*[]byte)
}

func (r *records) write(socket net.Conn, b []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.err != nil:
		return 0, r.err
	case r.held == nil:
		return socket.Write(b)
	}
	*r.held = append(*r.held, b...)
	return len(b), nil
}

func (r *records) release(socket net.Conn) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(*r.held) > 0 {
		_, r.err = socket.Write(*r.held)
	}
	*r.held = (*r.held)[:0]
	recordBuffers.Put(r.held)
	r.held = nil
	return r.err
}
