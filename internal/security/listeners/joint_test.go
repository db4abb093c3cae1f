package listeners

import (
	"errors"
	"io"
	"net"
	"testing"
)

// hookedListener reports each accepted connection, and returns closeErr from Close.
type hookedListener struct {
	net.Listener
	accepted chan struct{}
	closeErr error
}

func (l hookedListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err == nil {
		l.accepted <- struct{}{}
	}
	return c, err
}

func (l hookedListener) Close() error { return errors.Join(l.Listener.Close(), l.closeErr) }

func TestJointCloseReleasesEverything(t *testing.T) {
	t.Parallel()
	failing := hookedListener{listen(t, "127.0.0.1:0"), make(chan struct{}), io.ErrShortWrite}
	other := listen(t, "127.0.0.1:0")
	j := Join([]net.Listener{failing, other})
	pending := dial(t, failing.Addr())
	<-failing.accepted

	if err := j.Close(); !errors.Is(err, failing.closeErr) {
		t.Errorf("Close returned %v, want %v", err, failing.closeErr)
	}
	if _, err := pending.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Errorf("reading from the pending connection returned %v, want EOF", err)
	}
	for _, l := range []net.Listener{j, other} {
		if _, err := l.Accept(); !errors.Is(err, net.ErrClosed) {
			t.Errorf("%T.Accept returned %v after Close", l, err)
		}
	}
	if err := j.Close(); err != nil {
		t.Errorf("the second Close returned %v", err)
	}
}

func TestJointAcceptsFromEveryOpenListener(t *testing.T) {
	t.Parallel()
	inner := []net.Listener{listen(t, "127.0.0.1:0"), listen(t, "127.0.0.1:0"), listen(t, "127.0.0.1:0")}
	j := Join(inner)
	inner[0].Close()
	for _, l := range inner[1:] {
		dial(t, l.Addr())
		c, err := j.Accept()
		if err != nil {
			t.Fatal(err)
		}
		if c.LocalAddr().String() != l.Addr().String() {
			t.Errorf("accepted a connection to %v, want %v", c.LocalAddr(), l.Addr())
		}
		c.Close()
	}
	if err := j.Close(); err != nil {
		t.Errorf("Close returned %v for a listener that was already closed", err)
	}
}

func TestJointAddr(t *testing.T) {
	t.Parallel()
	first := listen(t, "127.0.0.1:0")
	j := Join([]net.Listener{first, listen(t, "127.0.0.1:0")})
	defer j.Close()
	if j.Addr() != first.Addr() {
		t.Errorf("got %v, want %v", j.Addr(), first.Addr())
	}
	if Join(nil).Addr() == nil {
		t.Error("a Joint without listeners has a nil address")
	}
}
