package listeners

import (
	"errors"
	"net"
	"sync"
)

// MultiListener is a net.Listener that accepts connections from several underlying listeners.
type MultiListener struct {
	inner []net.Listener
	conns chan net.Conn
	done  chan struct{}
	once  sync.Once
	work  sync.WaitGroup
}

// Join combines several listeners into one.
func Join(inner []net.Listener) *MultiListener {
	j := &MultiListener{inner: inner, conns: make(chan net.Conn), done: make(chan struct{})}
	for _, l := range inner {
		j.work.Go(func() { j.pump(l) })
	}
	return j
}

func (j *MultiListener) pump(l net.Listener) {
	for {
		c, err := l.Accept()
		if err != nil {
			return // a route returns an error only when it is closed
		}
		select {
		case j.conns <- c:
		case <-j.done:
			c.Close()
			return
		}
	}
}

// Accept returns the next connection from any of the underlying listeners.
func (j *MultiListener) Accept() (net.Conn, error) {
	select {
	case c := <-j.conns:
		return c, nil
	case <-j.done:
		return nil, net.ErrClosed
	}
}

// Close closes all underlying listeners.
func (j *MultiListener) Close() error {
	var errs []error
	j.once.Do(func() {
		close(j.done)
		for _, l := range j.inner {
			errs = append(errs, IgnoreClosed(l.Close()))
		}
		j.work.Wait()
	})
	return errors.Join(errs...)
}

// Addr returns the address of the first underlying listener.
func (j *MultiListener) Addr() net.Addr {
	if len(j.inner) == 0 {
		return &net.TCPAddr{}
	}
	return j.inner[0].Addr()
}
