package replica

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"holdfast.dev/holdfast/internal/security/policy"
)

func (t *transport) accept(l net.Listener) {
	for {
		conn, err := l.Accept()
		if t.ctx.Err() != nil {
			if err == nil {
				_ = conn.Close() // the transport was closed meanwhile
			}
			return
		}
		if err != nil {
			if errors.Is(err, net.ErrClosed) {
				t.r.halt(fmt.Errorf("the peer listener was closed: %w", err))
				return
			}
			t.logger.Warn("accept a peer", "err", err)
			select {
			case <-t.r.o.Clock.After(minBackoff):
			case <-t.ctx.Done():
			}
			continue
		}
		t.mu.Lock()
		full := t.handling >= maxHandshaking
		if !full {
			t.handling++
		}
		t.mu.Unlock()
		if full {
			_ = conn.Close() // too many connections have not said who they are; peers will dial again
			continue
		}
		t.workers.Go(func() { t.serve(conn) })
	}
}

// serve answers the hello on an accepted connection and serves it.
func (t *transport) serve(conn net.Conn) {
	stop := context.AfterFunc(t.ctx, func() { _ = conn.Close() }) // unblocks reads and writes
	defer stop()
	defer conn.Close()
	h, peer, who, err := t.answerHello(conn)
	t.mu.Lock()
	t.handling--
	t.mu.Unlock()
	if err != nil && t.ctx.Err() != nil {
		return // the transport was closed
	}
	if err != nil {
		t.logger.Warn("refused a peer connection", "addr", addrOf(conn), "err", err)
		return
	}
	if h.kind == linkSnapshots {
		t.r.receiveSnapshot(t.counted(conn, h.from), h.from)
		return
	}
	l := t.newLink(t.ctx, conn, h.from, who, peer.run)
	t.takeInbound(l)
	if err := l.run(); err != nil && t.ctx.Err() == nil {
		t.logger.Debug("a peer's connection ended", "peer", hex(h.from), "err", err)
	}
	t.mu.Lock()
	if t.inbound[h.from] == l {
		delete(t.inbound, h.from)
	}
	t.mu.Unlock()
	t.unreachable(h.from)
}

// takeInbound makes l the link that its member has dialed.
func (t *transport) takeInbound(l *link) {
	t.mu.Lock()
	old := t.inbound[l.member]
	t.inbound[l.member] = l
	p := t.peers[l.member]
	removed := t.removed[l.member]
	t.mu.Unlock()
	if old != nil {
		old.cancel()
	}
	if p != nil {
		p.dialNow() // the peer is reachable again
	}
	if removed {
		l.cancel() // it was removed after its hello was answered
	}
	t.r.box.wake()
}

func addrOf(conn net.Conn) string {
	if a := conn.RemoteAddr(); a != nil {
		return a.String()
	}
	return ""
}

// answerHello reads a hello, sends a verdict, and exchanges introductions with the dialer.
func (t *transport) answerHello(conn net.Conn) (h hello, peer introduction, who policy.Principal, err error) {
	if err := conn.SetDeadline(t.r.o.Clock.Now().Add(helloTimeout)); err != nil {
		return h, peer, who, err
	}
	buf := make([]byte, helloSize)
	if _, err := io.ReadFull(conn, buf); err != nil {
		return h, peer, who, err
	}
	if h, err = decodeHello(buf); err != nil {
		return h, peer, who, err
	}
	v, who, text := t.checkHello(conn, h)
	if v == welcome && h.version < introducingVersion {
		known := t.recognize(h.from, introduction{})
		if known == welcome {
			known = t.keepDirectory(h.from, introduction{})
		}
		if known != welcome { // an old build does not know the verdicts about directories
			v, text = refusedIdentity, known.String()
		}
	}
	if _, err := conn.Write(encodeVerdict(v, h.version, text)); err != nil {
		return h, peer, who, err
	}
	if v != welcome {
		return h, peer, who, fmt.Errorf("%s: %s", v, text)
	}
	if h.version >= introducingVersion {
		if peer, err = t.exchangeIntroductions(conn, h); err != nil {
			return h, peer, who, fmt.Errorf("member %x: %w", h.from, err)
		}
	}
	return h, peer, who, conn.SetDeadline(time.Time{})
}

func (t *transport) checkHello(conn net.Conn, h hello) (verdict, policy.Principal, string) {
	var nobody policy.Principal
	if h.cluster != t.cluster {
		return refusedCluster, nobody, fmt.Sprintf("member %x of cluster %x came to cluster %x", h.from, h.cluster, t.cluster)
	}
	if h.to == t.self && h.from == t.self && h.version >= introducingVersion {
		return refusedDuplicate, nobody, "this member runs here"
	}
	if h.to != t.self || h.from == t.self {
		return refusedMember, nobody, fmt.Sprintf("this is member %x, not %x", t.self, h.to)
	}
	if t.r.o.Identify == nil {
		return refusedIdentity, nobody, "this member accepts no peers"
	}
	who, err := t.r.o.Identify(conn, h.from)
	if errors.Is(err, ErrRemoved) {
		return refusedRemoved, nobody, hex(h.from)
	}
	if err != nil {
		t.logger.Warn("a connection is not from the member that it claims to be", "claims", hex(h.from), "addr", addrOf(conn), "err", err)
		return refusedIdentity, nobody, ""
	}
	t.mu.Lock()
	removed := t.removed[h.from]
	t.mu.Unlock()
	if removed {
		return refusedRemoved, nobody, hex(h.from)
	}
	return welcome, who, ""
}
