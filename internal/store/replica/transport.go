package replica

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/policy"
)

// Connection timeouts and limits.
const (
	helloTimeout   = 5 * time.Second
	firstDialTime  = 2 * time.Second // replaces helloTimeout in a member's first dial to a peer
	minBackoff     = 50 * time.Millisecond
	quickBackoff   = 2 * time.Millisecond // replaces minBackoff after an established link has closed
	maxBackoff     = time.Second
	lingerTime     = time.Second // how long connections to a removed member stay open
	maxHandshaking = 64          // accepted connections whose hello has not been read yet
)

// transport manages the connections to the other members. Each member dials the advertised
// addresses of every peer and sends its messages over the outbound link. An inbound link normally
// carries only incoming requests and their responses. If the peer's address is unknown, the inbound
// link carries all traffic, so that a new member can participate before it knows any addresses.
type transport struct {
	r        *Replica
	self     uint64
	cluster  uint64
	logger   *slog.Logger
	handlers map[string]Handler // read-only after start
	workers  sync.WaitGroup
	ctx      context.Context
	cancel   context.CancelFunc

	forcedUntil atomic.Uint64 // see Store.forcedUntil; 0 once that index is applied

	mu          sync.Mutex
	started     bool
	peers       map[uint64]*peer
	inbound     map[uint64]*link
	removed     map[uint64]bool
	traffic     map[uint64]*traffic
	handshaking int
	relocated   chan struct{} // closed and replaced when peer.located changes
	rejections  []Rejection
	sends       context.Context // of the snapshots of the current state
	cancelSends context.CancelCauseFunc
}

// peer represents another member and the goroutine that maintains the link to it.
type peer struct {
	id      uint64
	cancel  context.CancelFunc
	kick    chan struct{} // triggers an immediate dial
	urls    []string      // this field and the following fields are guarded by transport.mu
	link    *link
	located uint64 // run ID of the process that last answered a dial
	dropped uint64
	sending bool // a snapshot is being sent
	state   string
	leaving bool // the member was removed and must not be dialed again
}

func newTransport(r *Replica) *transport {
	t := &transport{
		r: r, self: r.store.Member(), cluster: r.store.Cluster(), logger: r.logger, handlers: map[string]Handler{},
		peers: map[uint64]*peer{}, inbound: map[uint64]*link{}, removed: map[uint64]bool{}, traffic: map[uint64]*traffic{},
		relocated: make(chan struct{}),
	}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	t.sends, t.cancelSends = context.WithCancelCause(t.ctx)
	return t
}

// start starts dialing peers and accepting connections.
func (t *transport) start(ctx context.Context) {
	t.mu.Lock()
	t.started = true
	for _, p := range t.peers {
		t.runPeerLocked(p)
	}
	t.mu.Unlock()
	if l := t.r.o.Listener; l != nil {
		t.workers.Go(func() { t.accept(l) })
		context.AfterFunc(t.ctx, func() { _ = l.Close() }) // unblocks Accept
	}
}

// close closes every connection after waiting up to half a second for the queues to drain.
func (t *transport) close() {
	deadline := t.r.o.Clock.After(500 * time.Millisecond)
	for t.anyPending() {
		select {
		case <-t.r.o.Clock.After(5 * time.Millisecond):
			continue
		case <-deadline:
		}
		break
	}
	t.cancel()
	t.workers.Wait()
}

func (t *transport) anyPending() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, p := range t.peers {
		if p.link != nil && p.link.pending() {
			return true
		}
	}
	for _, l := range t.inbound {
		if l.pending() {
			return true
		}
	}
	return false
}

// update adds and removes peers to match the membership in s.
func (t *transport) update(s State) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, id := range s.Removed {
		if !t.removed[id] {
			t.removed[id] = true
			if l := t.inbound[id]; l != nil {
				t.cancelLaterLocked(l.cancel)
			}
		}
	}
	for id, p := range t.peers {
		if !slices.ContainsFunc(s.Members, func(m Peer) bool { return m.ID == id }) {
			p.leaving = true
			t.cancelLaterLocked(p.cancel)
			delete(t.peers, id)
		}
	}
	for _, m := range s.Members {
		if m.ID == t.self {
			continue
		}
		p := t.peers[m.ID]
		if p == nil {
			p = &peer{id: m.ID, kick: make(chan struct{}, 1), cancel: func() {}}
			t.peers[m.ID] = p
			p.urls = m.URLs
			if t.started {
				t.runPeerLocked(p)
			}
		} else if !slices.Equal(p.urls, m.URLs) {
			p.urls = m.URLs
			if p.link != nil && p.link.connectedTo(m.URLs) {
				continue // Dial already found the new address; reconnecting would lose in-flight messages
			}
			if p.link != nil {
				p.link.cancel()
			}
			p.dialNow()
		}
	}
}

// cancelLaterLocked calls cancel after lingerTime. The delay lets in-flight calls complete, such as
// the call that requested the removal.
func (t *transport) cancelLaterLocked(cancel func()) {
	t.workers.Go(func() {
		select {
		case <-t.r.o.Clock.After(lingerTime):
		case <-t.ctx.Done():
		}
		cancel()
	})
}

func (t *transport) runPeerLocked(p *peer) {
	ctx, cancel := context.WithCancel(t.ctx)
	p.cancel = cancel
	t.workers.Go(func() { t.maintainLink(ctx, p) })
}

func (p *peer) dialNow() { wait.Signal(p.kick) }

// maintainLink maintains the link to a peer, redialing with backoff whenever it fails.
func (t *transport) maintainLink(ctx context.Context, p *peer) {
	backoff, failures := wait.Backoff{First: minBackoff, Limit: maxBackoff}, 0

	// When members start together, a proxy may accept a connection for a peer that does not listen yet,
	// and never answer it. Only another dial then reaches that peer.
	for timeout := firstDialTime; ctx.Err() == nil; timeout = helloTimeout {
		// This member may be a copy. A dial would then make the original cluster's members exit.
		if !t.awaitForce(ctx, p) {
			return
		}
		l, err := t.dialPeer(ctx, p, timeout)
		if err == nil {
			t.logState(p, "connected")
			t.mu.Lock()
			p.link = l
			t.mu.Unlock()
			t.connected(p.id)
			err = t.runOutbound(ctx, p, l)
			t.mu.Lock()
			p.link = nil
			leaving := p.leaving
			t.mu.Unlock()
			t.unreachable(p.id)
			if leaving {
				return
			}
			failures, backoff.First = 0, minBackoff
			if t.r.o.Clock.Now().Sub(l.since) > minBackoff {
				backoff.First = quickBackoff // the next dial shows whether the peer has exited
			}
		} else if errors.Is(err, syscall.ECONNREFUSED) {
			t.refused(p.id)
			if backoff.First == quickBackoff && t.r.lostLeaderRecently() {
				failures = min(failures, 2) // false evidence must be withdrawn promptly
			}
		}
		if ctx.Err() != nil {
			return
		}
		t.logState(p, err.Error())
		select {
		case <-ctx.Done():
			return
		case <-p.kick:
			failures = 0
		case <-t.r.o.Clock.After(backoff.Jittered(failures, t.r.intn)):
			failures++
		}
	}
}

// awaitForce waits until a forced member knows its peers, and reports whether p is still one of them.
func (t *transport) awaitForce(ctx context.Context, p *peer) bool {
	for t.replaysForce() {
		select {
		case <-ctx.Done():
			return false
		case <-t.r.o.Clock.After(minBackoff):
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return !p.leaving
}

// logState logs the state of a peer's link if it has changed.
func (t *transport) logState(p *peer, what string) {
	t.mu.Lock()
	same := p.state == what
	p.state = what
	t.mu.Unlock()
	if !same {
		t.logger.Info("peer", "peer", hex(p.id), "state", what)
	}
}

func (t *transport) dialPeer(ctx context.Context, p *peer, timeout time.Duration) (*link, error) {
	conn, who, peer, err := t.dial(ctx, p, linkMessages, timeout)
	if err != nil {
		return nil, err
	}
	return t.newLink(ctx, conn, p.id, who, peer.run), nil
}

var errNoAddress = errors.New("no known address")

// dial connects to one of a peer's addresses, performs the handshake, and verifies the peer's
// identity. It returns ECONNREFUSED only if every address has refused the connection.
func (t *transport) dial(ctx context.Context, p *peer, kind byte, timeout time.Duration) (net.Conn, policy.Principal, introduction, error) {
	t.mu.Lock()
	urls := p.urls
	t.mu.Unlock()
	err := errNoAddress
	if t.r.o.Dial == nil || t.r.o.Identify == nil {
		return nil, policy.Principal{}, introduction{}, err
	}
	for _, url := range urls {
		conn, who, peer, e := t.dialURL(ctx, p.id, url, kind, timeout)
		if e == nil {
			return conn, who, peer, nil
		}
		if err == errNoAddress || !errors.Is(e, syscall.ECONNREFUSED) {
			err = fmt.Errorf("%s: %w", url, e)
		}
		if ctx.Err() != nil {
			break
		}
	}
	return nil, policy.Principal{}, introduction{}, err
}

func (t *transport) dialURL(ctx context.Context, id uint64, url string, kind byte, timeout time.Duration) (net.Conn, policy.Principal, introduction, error) {
	ctx, cancel := wait.WithTimeout(ctx, timeout, url)
	defer cancel()
	conn, err := t.r.o.Dial(ctx, id, url)
	if err != nil {
		return nil, policy.Principal{}, introduction{}, err
	}
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() }) // unblocks the handshake below
	who, peer, err := t.dialHandshake(conn, id, kind)
	if !stop() && err == nil {
		err = ctx.Err()
	}
	if err != nil {
		_ = conn.Close() // report the handshake error instead
		return nil, policy.Principal{}, introduction{}, err
	}
	return conn, who, peer, nil
}

// link returns the link to a member, or nil.
func (t *transport) link(id uint64) *link {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.linkLocked(id)
}

// linkLocked returns the outbound link to a member, or the inbound link if the member has no known
// address. It does not fall back to the inbound link when the outbound link is down, because a
// member that is reachable in only one direction should appear isolated, not healthy.
func (t *transport) linkLocked(id uint64) *link {
	if p := t.peers[id]; p != nil && len(p.urls) > 0 {
		return p.link
	}
	return t.inbound[id]
}

// send queues a raft message. It may drop the message, because raft retransmits as needed.
func (t *transport) send(m *pb.Message) {
	id := m.GetTo()
	if l := t.link(id); l != nil && l.send(outgoing{message: m}) {
		return
	}
	t.mu.Lock()
	if p := t.peers[id]; p != nil {
		p.dropped++
	}
	t.mu.Unlock()
	if m.GetType() == pb.MsgApp {
		t.unreachable(id)
	}
}

func (t *transport) unreachable(id uint64) {
	t.r.box.put(event{do: func() { t.r.member.Unreachable(id) }})
}

// connected reports a new outbound link to the loop. Proposals may be waiting for it.
func (t *transport) connected(id uint64) {
	t.r.box.put(event{do: func() { t.r.member.Connected(id) }})
}

// refused reports a refused connection to the loop, unless an inbound link shows that the peer is
// still running. All messages from closed links precede the report.
func (t *transport) refused(id uint64) {
	t.mu.Lock()
	connected := t.inbound[id] != nil
	t.mu.Unlock()
	if !connected {
		t.r.box.put(event{do: func() { t.r.refused(id) }})
	}
}

// forward sends a proposal to the leader and reports whether it was sent. If the link fails before
// the response arrives, the proposal is abandoned; see Member.ForwardFailed.
func (t *transport) forward(f Forward) bool {
	l := t.link(f.To)
	return l != nil && l.send(outgoing{forward: &f})
}

func (t *transport) status(member Peer) PeerStatus {
	s := PeerStatus{Peer: member}
	t.trafficOf(member.ID).describe(&s)
	t.mu.Lock()
	defer t.mu.Unlock()
	if p := t.peers[member.ID]; p != nil {
		s.Dropped = p.dropped
	}
	if l := t.linkLocked(member.ID); l != nil {
		s.ActiveSince = l.since
	}
	s.Reaches = t.inbound[member.ID] != nil
	if s.Directory == 0 {
		s.Directory = t.r.store.peerDirectory(member.ID)
	}
	return s
}
