package node

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"google.golang.org/grpc"

	"holdfast.dev/holdfast/internal/base/wait"
)

// lifetime tracks the lifecycle of a running member. Components use a lifetime to wait until the
// member is ready or stops, and to report fatal errors.
type lifetime struct {
	log    *slog.Logger
	ctx    context.Context //nolint:containedctx // canceled when the member stops
	cancel context.CancelCauseFunc
	work   sync.WaitGroup // goroutines that run until ctx is canceled
	ready  chan struct{}  // closed when the member is ready to serve
	broken chan error     // the first fatal error
	grid   wait.Grid      // aligns the periodic timers of the member

	mu       sync.Mutex // leaf lock
	stopping bool
}

// newLifetime returns the lifetime of a member that is started with ctx. Canceling ctx affects only
// the startup.
func newLifetime(ctx context.Context, log *slog.Logger) *lifetime {
	l := &lifetime{log: log, grid: wait.NewGrid(), ready: make(chan struct{}), broken: make(chan error, 1)}
	l.ctx, l.cancel = context.WithCancelCause(context.WithoutCancel(ctx))
	return l
}

// fail stops the member because of a fatal error.
func (l *lifetime) fail(err error) {
	l.log.Error("the member cannot continue", "error", err)
	select {
	case l.broken <- err:
	default:
	}
	l.cancel(err)
}

// beginStop marks the member as stopping. beginStop reports whether this is the first call.
func (l *lifetime) beginStop() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	first := !l.stopping
	l.stopping = true
	return first
}

func (l *lifetime) isStopping() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.stopping
}

// awaitReady waits until the member is ready. awaitReady returns false if the member stops first.
func (l *lifetime) awaitReady() bool {
	select {
	case <-l.ready:
		return true
	case <-l.ctx.Done():
		return false
	}
}

// watchGate stops the member if a listener fails permanently.
func (l *lifetime) watchGate(err error) {
	if err != nil && l.ctx.Err() == nil && !l.isStopping() {
		l.fail(err)
	}
}

// watchWeb is like watchGate, but for a server behind a gate. watchWeb ignores shutdown errors.
func (l *lifetime) watchWeb(err error) {
	if errors.Is(err, http.ErrServerClosed) || errors.Is(err, net.ErrClosed) || errors.Is(err, grpc.ErrServerStopped) {
		return
	}
	l.watchGate(err)
}

// every calls do immediately and then once per period, until the member stops.
func (l *lifetime) every(period time.Duration, do func(context.Context)) {
	for l.ctx.Err() == nil {
		tick := l.grid.Next(period)
		do(l.ctx)
		select {
		case <-l.ctx.Done():
		case <-tick:
		}
	}
}
