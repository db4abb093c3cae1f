package node

import (
	"cmp"
	"context"
	"errors"
	"time"
)

// errStopped is the cancellation cause of the member's context after Stop.
var errStopped = errors.New("stopped")

// Stop gracefully stops the member. Stop stops accepting connections, transfers leadership,
// finishes in-flight requests and closes all components. Stop returns when the member has stopped,
// or shortly after ctx is canceled.
func (n *Node) Stop(ctx context.Context) error {
	if n.life.beginStop() {
		n.log.Info("closing server", "name", n.config.Name, "data-dir", n.data.Root())
		n.clients.drain()
		stopped := make(chan error, 1)
		go func() { stopped <- n.replica.Stop(ctx) }()
		select {
		case err := <-stopped:
			if err != nil && ctx.Err() == nil {
				n.log.Info("failed to transfer leadership", "error", err)
			}
		case <-n.done: // stopped by a fatal error; the replica may hang
		}
		n.life.cancel(errStopped)
	}
	return n.Wait()
}

// end closes all components and records why the member stopped. After a fatal error a component may
// hang forever. In that case the member is marked as stopped anyway, and the process must exit.
func (n *Node) end(err error, replicaDone <-chan error) {
	n.life.cancel(errStopped)
	if errors.Is(err, errStopped) {
		err = nil
	}
	faulty := err != nil && !errors.Is(err, ErrRemoved) && !errors.Is(err, ErrStartAgain)
	if faulty {
		n.log.Error("stopping the member because of a fatal error", "error", err)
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
			err, closing = errors.Join(Advise(n.disk.advise(err)), closeErr), false
		case first := <-n.life.broken: // a fatal error can also occur while closing after Stop
			err = cmp.Or(err, first)
			if late == nil {
				late = time.After(faultCloseTimeout)
			}
		case <-late:
			n.log.Error("timed out closing the member after a fatal error")
			err, closing = Advise(n.disk.advise(err)), false
		}
	}
	n.fault = err
}

// faultCloseTimeout is the timeout for closing the member after a fatal error.
const faultCloseTimeout = 3 * time.Second

// closeParts closes all open components in reverse order. The replica, which owns the store once it
// has run, must already have stopped.
func (n *Node) closeParts() error {
	errs := []error{n.sealSocket.Close()}
	n.life.work.Wait() // cannot hang: their context is canceled, and they depend on nothing closed below
	if n.core != nil {
		n.core.Close()
	}
	if n.clients != nil {
		errs = append(errs, n.clients.close())
	}
	if n.api != nil {
		n.api.Wait()
	}
	n.closeTraces()
	if n.peers != nil {
		errs = append(errs, n.peers.close())
	}
	if n.core != nil {
		m := n.core.Release()
		errs = append(errs, m.Close(), m.Engine().Close())
	}
	if n.disk != nil && n.disk.store != nil && n.replica == nil {
		errs = append(errs, n.disk.store.Close())
	}
	if n.record != nil {
		errs = append(errs, n.record.Close())
	}
	if n.data != nil && n.agentResources == nil {
		errs = append(errs, n.data.Close())
	}
	return errors.Join(errs...)
}

// stopTimeout is the timeout for a graceful stop. etcd's users and its test suite do not wait any
// longer than this.
const stopTimeout = 1200 * time.Millisecond

// StopContext returns a context for Stop with the default timeout.
func StopContext() (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.Background(), stopTimeout)
}
