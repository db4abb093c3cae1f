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
				_ = conn.Close() // the transport is already closed
			}
			return
		}
		if err != nil {
			if errors.Is(err, net.ErrClosed) {
				t.r.halt(fmt.Errorf("the peer listener was closed: %w", err))
				return
			}
			t.logger.Warn("failed to accept a peer connection", "err", err)
			select {
			case <-t.r.o.Clock.After(minBackoff):
			case <-t.ctx.Done():
			}
			continue
		}
		t.mu.Lock()
		full := t.handshaking >= maxHandshaking
		if !full {
			t.handshaking++
		}
		t.mu.Unlock()
		if full {
			_ = conn.Close() // too many handshakes in progress; peers will redial
			continue
		}
		t.workers.Go(func() { t.serve(conn) })
	}
}

// serve performs the handshake on an accepted connection and then serves it.
func (t *transport) serve(conn net.Conn) {
	stop := context.AfterFunc(t.ctx, func() { _ = conn.Close() }) // unblocks reads and writes
	defer stop()
	defer conn.Close()
	h, peer, who, err := t.acceptHandshake(conn)
	t.mu.Lock()
	t.handshaking--
	t.mu.Unlock()
	if err != nil && t.ctx.Err() != nil {
		return // the transport was closed
	}
	if err != nil {
		t.logger.Warn("rejected a peer connection", "addr", addrOf(conn), "err", err)
		return
	}
	if h.kind == linkSnapshots {
		t.r.receiveSnapshot(t.counted(conn, h.from), h.from)
		return
	}
	l := t.newLink(t.ctx, conn, h.from, who, peer.run)
	t.registerInbound(l)
	if err := l.run(); err != nil && t.ctx.Err() == nil {
		t.logger.Debug("peer connection closed", "peer", hex(h.from), "err", err)
	}
	t.mu.Lock()
	if t.inbound[h.from] == l {
		delete(t.inbound, h.from)
	}
	t.mu.Unlock()
	t.unreachable(h.from)
}

// registerInbound registers l as the inbound link from its member, replacing any previous link.
func (t *transport) registerInbound(l *link) {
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
		l.cancel() // the peer was removed after its handshake
	}
	t.r.box.wake()
}

func addrOf(conn net.Conn) string {
	if a := conn.RemoteAddr(); a != nil {
		return a.String()
	}
	return ""
}

// acceptHandshake reads a hello, sends a verdict, and exchanges introductions with the dialer.
func (t *transport) acceptHandshake(conn net.Conn) (h hello, peer introduction, who policy.Principal, err error) {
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
	if v == verdictAccepted && h.version < introducingVersion {
		known := t.checkIntroduction(h.from, introduction{})
		if known == verdictAccepted {
			known = t.pinDirectory(h.from, introduction{})
		}
		if known != verdictAccepted { // older releases do not know the data directory verdicts
			v, text = refusedIdentity, known.String()
		}
	}
	if _, err := conn.Write(encodeVerdict(v, h.version, text)); err != nil {
		return h, peer, who, err
	}
	if v != verdictAccepted {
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
	var none policy.Principal
	if h.cluster != t.cluster {
		if t.r.o.OnForeignPeer != nil {
			t.r.o.OnForeignPeer(addrOf(conn))
		}
		return refusedCluster, none, fmt.Sprintf("member %x of cluster %x tried to connect to cluster %x", h.from, h.cluster, t.cluster)
	}
	if h.to == t.self && h.from == t.self && h.version >= introducingVersion {
		if identify := t.r.o.Identify; identify != nil {
			if _, err := identify(conn, h.from); err == nil {
				t.r.NoteCopy(addrOf(conn))
			}
		}
		return refusedDuplicate, none, "this member is already running here"
	}
	if h.to != t.self || h.from == t.self {
		return refusedMember, none, fmt.Sprintf("this is member %x, not %x", t.self, h.to)
	}
	if t.r.o.Identify == nil {
		return refusedIdentity, none, "this member does not accept peer connections"
	}
	who, err := t.r.o.Identify(conn, h.from)
	if errors.Is(err, ErrRemoved) {
		return refusedRemoved, none, hex(h.from)
	}
	if err != nil {
		t.logger.Warn("failed to verify the identity of a peer", "claims", hex(h.from), "addr", addrOf(conn), "err", err)
		return refusedIdentity, none, ""
	}
	t.mu.Lock()
	removed := t.removed[h.from]
	t.mu.Unlock()
	if removed {
		return refusedRemoved, none, hex(h.from)
	}
	return verdictAccepted, who, ""
}
