package authn

import (
	"errors"
	"io"
	"log/slog"
	"net"
	"sync"
	"time"
)

// refusalLog logs one line per rejected connection, limited to refusalsPerSecond so that
// unauthenticated clients cannot fill the disk. The next log line reports the number of suppressed
// lines.
type refusalLog struct {
	log       *slog.Logger
	now       func() time.Time
	side      Side
	onRefusal func(Refusal) // may be nil

	mu         sync.Mutex
	second     time.Time
	written    int
	suppressed int
}

const refusalsPerSecond = 20

func (r *refusalLog) add(c *conn, err error) {
	if errors.Is(err, errNoData) || errors.Is(err, io.EOF) && !c.receivedData() {
		r.log.Debug("connection closed before the client sent anything", "side", r.side.String(), "remote-addr", c.RemoteAddr().String())
		return
	}
	if errors.Is(err, errHungUp) {
		r.log.Debug("connection closed before its handshake began", "side", r.side.String(), "remote-addr", c.RemoteAddr().String())
		return
	}
	if errors.Is(err, errServerStopped) {
		r.log.Debug("connection closed because its server has stopped", "side", r.side.String(), "remote-addr", c.RemoteAddr().String())
		return
	}
	var why *refusal
	if !errors.As(err, &why) {
		why = &refusal{err: err}
	}
	what := Refusal{Side: r.side, Remote: c.RemoteAddr().String(), ServerName: c.serverName, Reason: why.reason, Err: err}
	var alert *net.OpError
	what.ForeignPeer = r.side == PeerSide && c.asMember && errors.As(err, &alert) && alert.Op == "remote error"
	if why.cert != nil {
		what.Subject, what.Issuer, what.Serial = why.cert.Subject.String(), why.cert.Issuer.String(), why.cert.SerialNumber.Text(16)
	}
	if r.onRefusal != nil {
		r.onRefusal(what)
	}
	missed, ok := r.take()
	if !ok {
		return
	}
	attrs := []any{"remote-addr", what.Remote, "server-name", what.ServerName, "error", err.Error()}
	if what.Reason != "" {
		attrs = append(attrs, "reason", what.Reason)
	}
	if why.cert != nil {
		attrs = append(attrs, "subject", what.Subject, "issuer", what.Issuer, "serial", what.Serial)
	}
	if missed > 0 {
		attrs = append(attrs, "more-refused", missed)
	}
	r.log.Warn("rejected connection on "+r.side.String()+" endpoint", attrs...)
}

// take reports whether another line may be logged now, and how many lines were suppressed before
// it.
func (r *refusalLog) take() (missed int, ok bool) {
	now := r.now()
	r.mu.Lock()
	defer r.mu.Unlock()
	if d := now.Sub(r.second); d >= time.Second || d < 0 {
		r.second, r.written = now, 0
	}
	if r.written >= refusalsPerSecond {
		r.suppressed++
		return 0, false
	}
	r.written++
	missed, r.suppressed = r.suppressed, 0
	return missed, true
}

// receivedData reports whether any byte of the handshake was read.
func (c *conn) receivedData() bool { return c.budget != handshakeBytes }
