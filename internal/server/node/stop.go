package node

import (
	"cmp"
	"context"
	"errors"
	"time"

	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/server/deployment"
	"holdfast.dev/holdfast/internal/server/member"
)

// errStopped is the cancellation cause of the member's context after Stop.
var errStopped = errors.New("stopped")

// Stop gracefully stops the member. Stop stops accepting connections, finishes in-flight requests,
// transfers leadership and closes all components. Stop returns when the member has stopped, or
// shortly after ctx is canceled.
func (n *Node) Stop(ctx context.Context) error {
	if n.Life.BeginStop() {
		n.Log.Info("closing server", "name", n.Config.Name, "data-dir", n.Data.Root())
		n.clients.drain()
		finishRequests(ctx, func() bool { return n.Core.Busy() && n.Replica.Status().Leader != 0 })
		stopped := make(chan error, 1)
		go func() { stopped <- n.Replica.Stop(ctx) }()
		select {
		case err := <-stopped:
			if err != nil && ctx.Err() == nil {
				n.Log.Info("failed to transfer leadership", "error", err)
			}
		case <-n.done: // stopped by a fatal error; the replica may hang
		}
		n.Life.Cancel(errStopped)
	}
	return n.Wait()
}

const (
	finishTimeout = stopTimeout / 4       // leaves most of the time for the leadership transfer
	quietTime     = 10 * time.Millisecond // covers requests that clients sent before they saw the GOAWAY
)

// finishRequests waits until the member has not been busy for quietTime. It cannot wait for clients
// to disconnect, because watches never end.
func finishRequests(ctx context.Context, busy func() bool) {
	ctx, cancel := context.WithTimeout(ctx, finishTimeout)
	defer cancel()
	for last := time.Now(); wait.For(ctx, time.Millisecond); {
		if busy() {
			last = time.Now()
		} else if time.Since(last) >= quietTime {
			return
		}
	}
}

// end closes all components and records why the member stopped. After a fatal error a component may
// hang forever. In that case the member is marked as stopped anyway, and the process must exit.
func (n *Node) end(err error, replicaDone <-chan error) {
	n.Life.Cancel(errStopped)
	if errors.Is(err, errStopped) {
		err = nil
	}
	faulty := err != nil && !errors.Is(err, ErrRemoved) && !errors.Is(err, member.ErrStartAgain)
	if faulty {
		n.Log.Error("stopping the member because of a fatal error", "error", err)
	}
	closed := make(chan error, 1)
	go func() {
		<-replicaDone
		closed <- n.closeParts()
	}()
	var late <-chan time.Time
	if faulty {
		late = time.After(faultCloseTimeout)
	}
	for closing := true; closing; {
		select {
		case closeErr := <-closed:
			if closeErr != nil && errors.Is(err, deployment.ErrLeaving) {
				err = nil // another start would fail in the same way
			}
			err, closing = errors.Join(member.Advise(n.Advise(err)), closeErr), false
		case first := <-n.Life.Broken: // a fatal error can also occur while closing after Stop
			err = cmp.Or(err, first)
			if late == nil {
				late = time.After(faultCloseTimeout)
			}
		case <-late:
			n.Log.Error("timed out closing the member after a fatal error")
			err, closing = member.Advise(n.Advise(err)), false
		}
	}
	n.fault = err
}

// faultCloseTimeout is the timeout for closing the member after a fatal error.
const faultCloseTimeout = 3 * time.Second

// stopTimeout is the timeout for a graceful stop. etcd's users and its test suite do not wait any
// longer than this.
const stopTimeout = 1200 * time.Millisecond

// StopContext returns a context for Stop with the default timeout.
func StopContext() (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.Background(), stopTimeout)
}
