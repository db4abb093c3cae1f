package consulagent

import (
	"net"
	"sync"
	"sync/atomic"
)

// peerPort passes peer connections to the currently running member. The port outlives individual
// members, and closes incoming connections while no member is running.
type peerPort struct {
	from    net.Listener
	current atomic.Pointer[peerListener]
}

// serve runs until the port is closed.
func (p *peerPort) serve() error {
	for {
		conn, err := p.from.Accept()
		if err != nil {
			return err
		}
		if l := p.current.Load(); l == nil || !l.take(conn) {
			_ = conn.Close() // the peer will redial
		}
	}
}

// listen returns the listener for the next member.
func (p *peerPort) listen() net.Listener {
	l := &peerListener{addr: p.from.Addr(), conns: make(chan net.Conn), closed: make(chan struct{})}
	p.current.Store(l)
	return l
}

type peerListener struct {
	addr      net.Addr
	conns     chan net.Conn
	accepting atomic.Bool // its member has started, which a recovery can delay for a long time
	closed    chan struct{}
	once      sync.Once
}

func (l *peerListener) take(conn net.Conn) bool {
	if !l.accepting.Load() {
		return false
	}
	select {
	case l.conns <- conn:
		return true
	case <-l.closed:
		return false
	}
}

// Accept implements net.Listener.
func (l *peerListener) Accept() (net.Conn, error) {
	l.accepting.Store(true)
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener. Close does not close the port.
func (l *peerListener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

// Addr implements net.Listener.
func (l *peerListener) Addr() net.Addr { return l.addr }
