package auditexport

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/authn"
)

// streamSink sends length-prefixed syslog messages over TCP or TLS (RFC 5425, RFC 6587). Syslog has
// no acknowledgements, so a batch is considered delivered once the remote kernel has acknowledged
// every byte and the connection is still open shortly afterwards. If this check detects a stopped
// receiver or a network failure, the batch is sent again.
type streamSink struct {
	address, host string
	trusted       *authn.Outbound // nil without TLS
	format        message
	env           authn.Env
	settle        time.Duration // how long the connection must stay open after the last byte is acknowledged

	tcp    *net.TCPConn
	conn   net.Conn      // tcp, or the TLS connection on top of it
	closed chan struct{} // closed when the receiver has closed the connection
}

// maxMessage is the maximum message size. Some receivers close the connection on every larger
// message, which would block all later events.
const maxMessage = 64 << 10

const settle = 100 * time.Millisecond

var errStreamClosed = errors.New("the receiver has closed the connection")

func (s *streamSink) open(ctx context.Context) error {
	c, err := wait.Dial(ctx, "tcp", s.address)
	if err != nil {
		return err
	}
	tcp, ok := c.(*net.TCPConn)
	if !ok {
		return errors.Join(fmt.Errorf("%s is not a TCP connection", s.address), c.Close())
	}
	s.tcp, s.conn, s.closed = tcp, c, make(chan struct{})
	if s.trusted != nil {
		if s.conn, err = authn.SecureForeign(ctx, c, *s.trusted, authn.Target{Host: s.host}, s.env); err != nil {
			s.conn = nil
			return errors.Join(err, c.Close())
		}
	}
	go func(c net.Conn, closed chan struct{}) { // receivers send nothing, so the read returns only on close
		io.Copy(io.Discard, c)
		close(closed)
	}(s.conn, s.closed)
	return nil
}

func (s *streamSink) send(ctx context.Context, lines [][]byte) error {
	if s.conn == nil {
		if err := s.open(ctx); err != nil {
			return err
		}
	}
	stop := context.AfterFunc(ctx, func() { s.tcp.SetWriteDeadline(time.Unix(1, 0)) })
	defer stop()
	var out []byte
	for _, line := range lines {
		m := s.format(line, eventTime(line))
		if len(m) > maxMessage {
			m = m[:truncatedSize]
		}
		out = append(fmt.Appendf(out, "%d ", len(m)), m...)
	}
	if _, err := s.conn.Write(out); err != nil {
		return err
	}
	return s.confirmed(ctx)
}

// confirmed waits until the receiver has acknowledged all data and has kept the connection open.
func (s *streamSink) confirmed(ctx context.Context) error {
	look := time.NewTicker(s.settle / 4)
	defer look.Stop()
	for quiet := 0; quiet < 4; {
		select {
		case <-s.closed:
			return errStreamClosed
		case <-ctx.Done():
			return fmt.Errorf("the receiver did not acknowledge the data: %w", ctx.Err())
		case <-look.C:
		}
		n, err := unconfirmed(s.tcp)
		if err != nil {
			return err
		}
		if quiet++; n > 0 {
			quiet = 0
		}
	}
	return nil
}

func (s *streamSink) close() {
	if s.conn != nil {
		s.conn.Close() // unacknowledged data is sent again
		<-s.closed
		s.conn = nil
	}
}
