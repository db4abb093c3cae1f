package authn

import (
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/testca"
)

// countedSocket counts writes, and fails them once it is told to.
type countedSocket struct {
	net.Conn
	writes int
	err    error
}

func (s *countedSocket) Write(b []byte) (int, error) {
	if s.writes++; s.err != nil {
		return 0, s.err
	}
	return s.Conn.Write(b)
}

// gatheringPair returns a connection after its handshake, its socket, and the client.
func gatheringPair(t *testing.T) (net.Conn, *countedSocket, *tls.Conn) {
	near, far := net.Pipe()
	socket := &countedSocket{Conn: near}
	below := &conn{Conn: socket, budget: -1, registry: NewRegistry()}
	server := tls.Server(below, &tls.Config{Certificates: []tls.Certificate{testca.New(t, "server").TLS()}, SessionTicketsDisabled: true})
	client, shaken := tls.Client(far, &tls.Config{InsecureSkipVerify: true}), make(chan error)
	t.Cleanup(func() { far.Close() })
	go func() { shaken <- client.Handshake() }()
	if err := errors.Join(server.Handshake(), <-shaken); err != nil {
		t.Fatal(err)
	}
	return coalesceWrites(server, below), socket, client
}

// TestCloseEndsGatheredWrite: a client that has stopped reading holds up neither its keepalive's end nor the member's.
func TestCloseEndsGatheredWrite(t *testing.T) {
	c, _, client := gatheringPair(t)
	written := make(chan error)
	go func() {
		_, err := c.Write(make([]byte, 4*recordBytes))
		written <- err
	}()
	if _, err := client.NetConn().Read(make([]byte, 1)); err != nil { // the rest waits in the socket's Write
		t.Fatal(err)
	}
	if err := c.Close(); err != nil {
		t.Error(err)
	}
	if err := <-written; !errors.Is(err, io.ErrClosedPipe) { // not the deadline of an alert
		t.Errorf("the write: %v", err)
	}
	if _, err := c.Write(make([]byte, 4*recordBytes)); !errors.Is(err, net.ErrClosed) {
		t.Errorf("a write after Close: %v", err)
	}
}

func TestGatheredWrites(t *testing.T) {
	c, socket, client := gatheringPair(t)
	received := make(chan []byte)
	go func() {
		all, _ := io.ReadAll(client)
		received <- all
	}()
	var sent []byte
	for _, size := range []int{10, 4 * recordBytes, 1, recordBytes + 1, 300_000} {
		b, before := make([]byte, size), socket.writes
		rand.Read(b)
		if n, err := c.Write(b); n != size || err != nil || socket.writes != before+1 {
			t.Errorf("%d bytes: wrote %d with %d calls, %v", size, n, socket.writes-before, err)
		}
		sent = append(sent, b...)
	}

	// After records that were lost, none may follow.
	lost := errors.New("timed out")
	socket.err = lost
	if _, err := c.Write(make([]byte, 2*recordBytes)); !errors.Is(err, lost) {
		t.Errorf("a failed write: %v", err)
	}
	socket.err = nil
	if _, err := c.Write([]byte("more")); !errors.Is(err, lost) {
		t.Errorf("the write after it: %v", err)
	}
	socket.Close()
	if got := <-received; !bytes.Equal(got, sent) {
		t.Errorf("%d bytes arrived, %d were sent", len(got), len(sent))
	}
}
