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

// HTTP server limits. Each open stream requires a goroutine and memory for its headers, so the
// number of streams per connection is limited. Operators can raise the limit.
const (
	WebStreams        = 10_000
	publicStreams     = 16 // for public listeners, whose clients are not authenticated
	webHeaderBytes    = 64 << 10
	publicHeaderBytes = 16 << 10
)

// DebugLogger returns a logger for net/http that logs at debug level, because net/http messages
// about broken connections are not actionable.
func DebugLogger(l *slog.Logger) *log.Logger { return slog.NewLogLogger(l.Handler(), slog.LevelDebug) }

// RoutesOf returns the listener that route selects from each gate.
func RoutesOf(gates []*authn.Gate, route func(*authn.Gate) net.Listener) (out []net.Listener) {
	for _, g := range gates {
		out = append(out, route(g))
	}
	return out
}

// IgnoreClosed returns nil if err is net.ErrClosed, and err otherwise.
func IgnoreClosed(err error) error {
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}

// ReaderOf returns the connection that the response to a request is sent on, or nil.
func ReaderOf(ctx context.Context) budget.Reader {
	if r := authn.ReaderFromContext(ctx); r != nil {
		return r
	}
	return nil
}
