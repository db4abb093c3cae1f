package member

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"holdfast.dev/holdfast/internal/base/wait"
)

// Lifetime tracks the lifecycle of a running member. Components use a lifetime to wait until the
// member is ready or stops, and to report fatal errors.
type Lifetime struct {
	Log    *slog.Logger
	Ctx    context.Context // canceled when the member stops
	Cancel context.CancelCauseFunc
	Work   sync.WaitGroup // goroutines that run until ctx is canceled
	Ready  chan struct{}  // closed when the member is ready to serve
	Broken chan error     // the first fatal error
	Grid   wait.Grid      // aligns the periodic timers of the member

	stopping atomic.Bool
}

// newLifetime returns the lifetime of a member that is started with ctx. Canceling ctx affects only
// the startup.
func newLifetime(ctx context.Context, log *slog.Logger) *Lifetime {
	l := &Lifetime{Log: log, Grid: wait.NewGrid(), Ready: make(chan struct{}), Broken: make(chan error, 1)}
	l.Ctx, l.Cancel = context.WithCancelCause(context.WithoutCancel(ctx))
	return l
}

// Fail stops the member because of a fatal error.
func (l *Lifetime) Fail(err error) {
	l.Log.Error("the member cannot continue", "error", err)
	select {
	case l.Broken <- err:
	default:
	}
	l.Cancel(err)
}

// BeginStop marks the member as stopping. BeginStop reports whether this is the first call.
func (l *Lifetime) BeginStop() bool { return l.stopping.CompareAndSwap(false, true) }

// IsStopping reports whether a graceful stop has begun.
func (l *Lifetime) IsStopping() bool { return l.stopping.Load() }

// AwaitReady waits until the member is ready. AwaitReady returns false if the member stops first.
func (l *Lifetime) AwaitReady() bool {
	select {
	case <-l.Ready:
		return true
	case <-l.Ctx.Done():
		return false
	}
}

// WatchGate stops the member if a listener fails permanently.
func (l *Lifetime) WatchGate(err error) {
	if err != nil && l.Ctx.Err() == nil && !l.IsStopping() {
		l.Fail(err)
	}
}

// WatchWeb is like WatchGate, but for a server behind a gate. WatchWeb ignores shutdown errors.
func (l *Lifetime) WatchWeb(err error) {
	if errors.Is(err, http.ErrServerClosed) || errors.Is(err, net.ErrClosed) || errors.Is(err, grpc.ErrServerStopped) {
		return
	}
	l.WatchGate(err)
}

// Every calls do immediately and then once per period, until the member stops.
func (l *Lifetime) Every(period time.Duration, do func(context.Context)) {
	for l.Ctx.Err() == nil {
		tick := l.Grid.Next(period)
		do(l.Ctx)
		select {
		case <-l.Ctx.Done():
		case <-tick:
		}
	}
}

// ErrStartAgain is returned by Wait if the member stopped in order to be restarted, for example to
// move to another cluster.
var ErrStartAgain = errors.New("the member must be restarted")

// Periods of the member's background tasks.
const (
	ClockPeriod = 100 * time.Millisecond
	SlowPeriod  = time.Second
)
