package node

import (
	"cmp"
	"context"
	"errors"
	"time"
)

// errStopped is the context's cause after Stop.
var errStopped = errors.New("stopped")

// Stop stops the member: it accepts no new connections, transfers the leadership, answers running requests and closes everything. It returns
// when the member has stopped, or soon after ctx has ended.
func (n *Node) Stop(ctx context.Context) error {
	if n.life.beginStop() {
		n.log.Info("closing server", "name", n.config.Name, "data-dir", n.data.Root())
		n.clients.drain()
		stopped := make(chan error, 1)
		go func() { stopped <- n.replica.Stop(ctx) }()
		select {
		case err := <-stopped:
			if err != nil && ctx.Err() == nil {
				n.log.Info("the leadership was not transferred", "error", err)
			}
		case <-n.done: // stopped by a fault; the replica may hang
		}
		n.life.cancel(errStopped)
	}
	return n.Wait()
}

// end closes everything and stores the reason for the stop. After a fault a part may hang for ever. Then the member counts as stopped without it,
// and the process must end too.
func (n *Node) end(err error, replicaDone <-chan error) {
	n.life.cancel(errStopped)
	if errors.Is(err, errStopped) {
		err = nil
	}
	faulty := err != nil && !errors.Is(err, ErrRemoved) && !errors.Is(err, ErrStartAgain)
	if faulty {
		n.log.Error("the member stops because of a fault", "error", err)
	}
	closed := make(chan error, 1)
	go func() {
		<-replicaDone
		closed <- n.closeParts()
	}()
	var late <-chan time.Time
	if faulty {
		late = time.After(faultLimit)
	}
	for closing := true; closing; {
		select {
		case closeErr := <-closed:
			err, closing = errors.Join(Advise(n.disk.advise(err)), closeErr), false
		case first := <-n.life.broken: // the fault may also occur after Stop, during closing
			err = cmp.Or(err, first)
			if late == nil {
				late = time.After(faultLimit)
			}
		case <-late:
			n.log.Error("not everything could be closed after the fault")
			err, closing = Advise(n.disk.advise(err)), false
		}
	}
	n.fault = err
}

// faultLimit is the time limit for closing after a fault.
const faultLimit = 3 * time.Second

// closeParts closes everything that is open, in reverse order. The replica, which owns the store once it has run, has stopped before.
func (n *Node) closeParts() error {
	var errs []error
	n.life.work.Wait() // cannot hang: their context has ended, and they wait for nothing that is closed below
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
		n.refusals.flush()
		errs = append(errs, n.record.Close())
	}
	if n.data != nil && n.borrowed == nil {
		errs = append(errs, n.data.Close())
	}
	return errors.Join(errs...)
}

// stopLimit is the time limit of a graceful stop: etcd's users and its test suite wait no longer.
const stopLimit = 1200 * time.Millisecond

// StopContext returns a context for Stop with the usual time limit.
func StopContext() (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.Background(), stopLimit)
}
