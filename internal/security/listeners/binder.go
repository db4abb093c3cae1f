package listeners

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"time"

	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/security/authn"
)

// Binder opens listening sockets and wraps each in its own authn.Gate.
type Binder struct {
	Registry *authn.Registry
	Log      *slog.Logger
	Now      func() time.Time
	Refused  func(authn.Refusal) // called for every rejected handshake
	Turns    *turns.Queue        // the queue for expensive work; nil means that nothing waits
	Sockets  *net.ListenConfig   // nil means the default configuration
}

// Bind listens on urls and returns one gate per socket.
func (b Binder) Bind(ctx context.Context, urls []string, o authn.GateOptions) (gates []*authn.Gate, err error) {
	sockets, err := authn.PlanSockets(urls)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			for _, g := range gates {
				err = errors.Join(err, g.Close())
			}
			gates = nil
		}
	}()
	for _, s := range sockets {
		l, err := s.Listen(ctx, b.Sockets)
		if err != nil {
			return gates, err
		}
		so := o
		so.Registry, so.Log, so.Now, so.Refused, so.Turns = b.Registry, b.Log, b.Now, b.Refused, b.Turns
		if so.Plain = s.Plain; !s.TLS {
			so.TLS = nil
		}
		g, err := authn.NewGate(l, so)
		if err != nil {
			return gates, errors.Join(err, l.Close())
		}
		gates = append(gates, g)
	}
	return gates, nil
}

// NewWebServer returns an HTTP server with the timeouts and limits for the given side. streams
// limits the concurrent streams per HTTP/2 connection.
func NewWebServer(h http.Handler, side authn.Side, streams int, log *slog.Logger) *http.Server {
	s := &http.Server{
		Handler: h, ConnContext: authn.ConnContext, ErrorLog: DebugLogger(log),
		ReadHeaderTimeout: 10 * time.Second, IdleTimeout: 2 * time.Minute, MaxHeaderBytes: webHeaderBytes,
	}
	if side.Unauthenticated() {
		streams, s.MaxHeaderBytes = publicStreams, publicHeaderBytes
		s.ReadTimeout, s.WriteTimeout, s.IdleTimeout = 15*time.Second, time.Minute, 15*time.Second
	}
	s.HTTP2 = &http.HTTP2Config{MaxConcurrentStreams: streams}
	s.Protocols = new(http.Protocols)
	s.Protocols.SetHTTP1(true)
	s.Protocols.SetHTTP2(true)
	return s
}
