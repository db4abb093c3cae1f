package replica

import (
	"context"
	"net"
	"time"

	"holdfast.dev/holdfast/internal/base/wait"
)

// How long a link that is being replaced may take to finish its work, and how often that is
// checked. quietTime and drainTime together must be shorter than helloTimeout.
const (
	quietTime = 1500 * time.Millisecond
	drainTime = 3 * time.Second
	drainPoll = 2 * time.Millisecond
)

// Reconnect replaces each outbound link whose connection outdated reports, without losing a
// proposal or a call. It returns immediately. A link stays in use if its peer cannot be dialed.
func (r *Replica) Reconnect(outdated func(net.Conn) bool) {
	t := r.peers
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, p := range t.peers {
		if l := p.link; l != nil && outdated(l.conn.Conn) {
			wait.Signal(l.replace)
		}
	}
}

// runOutbound runs l and the links that replace it, until one of them fails.
func (t *transport) runOutbound(ctx context.Context, p *peer, l *link) error {
	done := make(chan error, 1)
	run := func(l *link) { done <- l.run() }
	go run(l)
	for {
		select {
		case err := <-done:
			return err
		case <-l.replace:
		}
		if next := t.handOver(ctx, p, l); next != nil {
			l.cancel()
			<-done
			l = next
			go run(l)
		}
	}
}

// handOver returns a link that takes the place of old, or nil. A peer closes its inbound link when
// it accepts the next one. New traffic therefore waits in the queue of the next link until old has
// received all responses, and only then is the hello sent. This also keeps proposals in order.
func (t *transport) handOver(ctx context.Context, p *peer, old *link) *link {
	conn := t.connect(ctx, p)
	if conn == nil {
		return nil
	}
	t.await(old, quietTime, func() bool { return len(old.calls) == 0 }) // a slow call must not delay heartbeats
	next := t.newLink(ctx, conn, p.id, old.principal, old.peerRun)
	t.mu.Lock()
	p.link = next
	t.mu.Unlock()
	old.responds() // the response shows that the peer has read all earlier messages
	t.await(old, drainTime, func() bool {
		old.retired = len(old.calls)+len(old.forwards) == 0
		return old.retired
	})
	limit, cancel := context.WithTimeout(ctx, helloTimeout)
	defer cancel()
	stop := context.AfterFunc(limit, next.close)
	who, peer, err := t.dialHandshake(conn, p.id, linkMessages)
	if !stop() || err != nil || peer.run != old.peerRun {
		next.close()
		old.cancel() // maintainLink dials again
		return nil
	}
	next.principal = who
	return next
}

// connect opens a connection to one of a peer's addresses, or returns nil.
func (t *transport) connect(ctx context.Context, p *peer) net.Conn {
	t.mu.Lock()
	urls := p.urls
	t.mu.Unlock()

	ctx, cancel := wait.WithTimeout(ctx, helloTimeout, urls...)
	defer cancel()
	for _, url := range urls {
		conn, err := t.r.o.Dial(ctx, p.id, url)
		if err == nil {
			return conn
		}
		t.logState(p, "failed to replace the connection: "+err.Error())
	}
	return nil
}

// await waits until done returns true, l is closed, or limit has passed. done is called with l.mu
// held.
func (t *transport) await(l *link, limit time.Duration, done func() bool) {
	for deadline := t.r.o.Clock.After(limit); ; {
		l.mu.Lock()
		ok := done()
		l.mu.Unlock()
		if ok {
			return
		}
		select {
		case <-t.r.o.Clock.After(drainPoll):
		case <-deadline:
			return
		case <-l.ctx.Done():
			return
		}
	}
}
