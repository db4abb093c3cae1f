package listeners

import (
	"context"
	"errors"
	"log"
	"log/slog"
	"net"

	"holdfast.dev/holdfast/internal/base/budget"
	"holdfast.dev/holdfast/internal/security/authn"
)

// Limits of web servers. An open stream needs memory for its headers and a goroutine, so the number of streams on one connection is limited
// unless the operator configures more.
const (
	WebStreams      = 10_000
	strangerStreams = 16 // the public side, where clients are not authenticated
	webHeaders      = 64 << 10
	strangerHeaders = 16 << 10
)

// Quiet returns a logger for net/http that logs at level debug: its messages about broken connections do not help operators.
func Quiet(l *slog.Logger) *log.Logger { return slog.NewLogLogger(l.Handler(), slog.LevelDebug) }

// RoutesOf returns one route of each gate.
func RoutesOf(gates []*authn.Gate, route func(*authn.Gate) net.Listener) (out []net.Listener) {
	for _, g := range gates {
		out = append(out, route(g))
	}
	return out
}

// IgnoreClosed returns err, or nil if err only says that a socket was closed.
func IgnoreClosed(err error) error {
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}

// ReaderOf returns the connection over which a request's answer is sent.
func ReaderOf(ctx context.Context) budget.Reader {
	if r := authn.ReaderFromContext(ctx); r != nil {
		return r
	}
	return nil
}
