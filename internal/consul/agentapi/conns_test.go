package agentapi

import (
	"errors"
	"net"
	"syscall"
	"testing"
	"time"
)

// rejectedConn is a TLS 1.3 connection that the server has closed after sending an alert.
type rejectedConn struct {
	net.Conn
	alert error
}

func (c rejectedConn) Write([]byte) (int, error)       { return 0, syscall.EPIPE }
func (c rejectedConn) SetReadDeadline(time.Time) error { return nil }
func (c rejectedConn) Read([]byte) (int, error) {
	return 0, &net.OpError{Op: "remote error", Err: c.alert}
}

func TestAlertIsRecordedWhenWriteFailsFirst(t *testing.T) {
	t.Parallel()
	alert := errors.New("tls: certificate required")
	var all conns
	conn, err := all.add(rejectedConn{alert: alert}, "server:8300", nil)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := conn.Write([]byte("request")); !errors.Is(err, syscall.EPIPE) {
		t.Fatalf("Write returned %v, want EPIPE", err)
	}
	if got := all.refusal("server:8300"); got != alert {
		t.Errorf("the recorded refusal is %v, want %v", got, alert)
	}
}
