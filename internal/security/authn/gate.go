package authn

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/policy"
)

// Routes says what is served behind a gate.
type Routes uint8

// The routes. A gate serves either gRPC, web or both, or the peer transport, alone or with a web route or the agents' RPC, or whatever the
// clients speak over TLS (ServeStream).
const (
	ServeGRPC Routes = 1 << iota
	ServeWeb
	ServePeer
	ServeAgent
	ServeStream
)

// GateOptions describe one listening socket. The zero value is invalid.
type GateOptions struct {
	Side   Side
	Routes Routes
	TLS    *Identity // nil: no TLS on this socket
	Plain  bool      // serve plain text; if TLS is set too, the first byte of a connection decides
	// Open is for `holdfast etcd`: a client without a certificate is Anonymous instead of Nobody, so it has all rights while
	// authentication is off, as in etcd. On the peer side every connection that is accepted counts as a member.
	Open bool
	// Asks is for the public side. It reports whether a client is asked for a certificate, which it may show or not. Nobody verifies it here, and it
	// gives no principal: see ShownFromContext. Nil: never.
	Asks     func(context.Context) bool
	Registry *Registry
	Log      *slog.Logger
	Now      func() time.Time

	// Refused, if not nil, is called for every refused handshake, with or without a certificate, for the audit record. Strangers
	// can cause any number of calls.
	Refused func(Refusal)

	MaxHandshakes, MaxHandshakesPerAddress int // 0: 512 and 128
	// MaxConnections bounds the open connections of this socket. 0 means 512 on the public side and no bound elsewhere: anybody
	// may connect to the public side, and could use up the file descriptors that the other ports need.
	MaxConnections int
}

// Refusal describes a refused handshake and, if it was refused because of a certificate, that certificate.
type Refusal struct {
	Side                    Side
	Remote, ServerName      string
	Subject, Issuer, Serial string
	Reason                  string // in plain language
	Err                     error
}

// Gate accepts the connections of one socket, authenticates them, and passes them to the server of their protocol.
type Gate struct {
	options GateOptions
	socket  net.Listener
	admit   admission
	routes  [5]*route
	refused refusalLog
	counts  gateCounts
	open    atomic.Int64 // number of connections, if it is bounded

	ctx    context.Context //nolint:containedctx // ends with Close
	cancel context.CancelFunc
	work   sync.WaitGroup // handshakes; grows only while Serve runs

	mu      sync.Mutex
	stopped bool
	serving sync.WaitGroup
}

type gateCounts struct {
	accepted, rejected, overflow, grpc, web, peer, agent, stream atomic.Uint64
}

// NewGate returns a gate for socket, and owns the socket from then on. Serve runs the gate.
func NewGate(socket net.Listener, o GateOptions) (*Gate, error) {
	switch {
	case o.Side == noSide || o.Side > PKISide || o.Registry == nil || o.Log == nil || o.Now == nil:
		return nil, fmt.Errorf("%w: gate: side, registry, log and clock are required", ErrConfig)
	case o.Asks != nil && o.Side != PublicSide:
		return nil, fmt.Errorf("%w: gate: only the public side asks for certificates that it does not verify", ErrConfig)
	case o.TLS == nil && !o.Plain:
		return nil, fmt.Errorf("%w: gate: neither TLS nor plain text", ErrConfig)
	case o.Routes&ServeStream != 0 && (o.Routes != ServeStream || o.Plain):
		return nil, fmt.Errorf("%w: gate: streams need TLS and a socket of their own", ErrConfig)
	case o.Routes == 0 || o.Routes >= 1<<5 || o.Routes&ServePeer != 0 && o.Routes&ServeGRPC != 0 || o.Routes&ServeAgent != 0 && o.Routes != ServePeer|ServeAgent:
		return nil, fmt.Errorf("%w: gate: routes %03b", ErrConfig, o.Routes)
	case o.TLS != nil && len(o.TLS.current.Load().server) == 0:
		return nil, fmt.Errorf("%w: gate: KeyFile and CertFile must both be present[key: , cert: ]", ErrConfig)
	}
	if o.MaxHandshakes <= 0 {
		o.MaxHandshakes = defaultHandshakes
	}
	if o.MaxHandshakesPerAddress <= 0 {
		o.MaxHandshakesPerAddress = defaultPerAddress
	}
	g := &Gate{options: o, socket: socket}
	if o.MaxConnections <= 0 && (o.Side == PublicSide || o.Side == PKISide) {
		o.MaxConnections = defaultStrangers
	}
	g.options.MaxConnections = o.MaxConnections
	g.admit = admission{
		maxActive: o.MaxHandshakes, maxPerAddress: o.MaxHandshakesPerAddress, maxWaiting: o.MaxHandshakes * waitingFactor,
		perAddr: map[string]int{}, running: map[string]int{},
	}
	g.refused = refusalLog{log: o.Log, now: o.Now, side: o.Side, tell: o.Refused}
	g.ctx, g.cancel = context.WithCancel(context.Background())
	for i := range g.routes {
		g.routes[i] = &route{gate: g, conns: make(chan net.Conn), done: make(chan struct{})}
		if o.Routes&(1<<i) == 0 {
			g.routes[i].Close()
		}
	}
	return g, nil
}

// GRPC returns the listener for a grpc-go server with Credentials. If Routes does not have a route, its listener is closed from the start.
func (g *Gate) GRPC() net.Listener { return g.routes[0] }

// Web returns the listener for an http.Server with ConnContext: HTTP/1.1, and HTTP/2 of clients that also offer http/1.1. The handler
// must pass requests with the type application/grpc to the gRPC server's ServeHTTP.
func (g *Gate) Web() net.Listener { return g.routes[1] }

// Peer returns the listener for the peer transport. The dialling side must send first, and must not begin with a capital letter like an
// HTTP method.
func (g *Gate) Peer() net.Listener { return g.routes[2] }

// Agent returns the listener for the agents' RPC.
func (g *Gate) Agent() net.Listener { return g.routes[3] }

// Stream returns the listener for connections of any protocol.
func (g *Gate) Stream() net.Listener { return g.routes[4] }

// Addr is the address of the socket.
func (g *Gate) Addr() net.Addr { return g.socket.Addr() }

// Weaknesses lists what is weaker about this socket than Holdfast's defaults. Identity.Weaknesses has those of its Identity.
func (g *Gate) Weaknesses() []string {
	if !g.options.Plain || g.options.Side == PKISide { // whoever reads the objects verifies their signatures
		return nil
	}
	return []string{fmt.Sprintf("%s side: %s is plain text: %s", g.options.Side, g.Addr(), inTheClear(g.options.Side, g.Addr().Network() == "unix"))}
}

// inTheClear says what plain text on one side allows, and to whom. Nobody can listen in on a unix socket.
func inTheClear(side Side, unix bool) string {
	switch {
	case unix && side == PeerSide:
		return "whoever may open this socket is root"
	case unix:
		return "whoever may open this socket is let in"
	case side == PeerSide:
		return "anyone reaching the peer port is root, and anyone on the way reads and changes everything"
	case side == MetricsSide:
		return "anyone on the way reads metrics and health, and can change what the monitoring sees; nothing in the cluster can be changed there"
	case side == PublicSide:
		return "anyone on the way can change what those see who have no certificate yet"
	}
	return "anyone on the way reads and changes everything"
}

// Serve accepts until Close, or until the socket fails for good. It returns nil after Close. Call Close after it anyway:
// it waits for the handshakes.
func (g *Gate) Serve() error {
	g.mu.Lock()
	if g.stopped {
		g.mu.Unlock()
		return nil
	}
	g.serving.Add(1)
	g.mu.Unlock()
	defer g.serving.Done()
	defer g.stop()
	backoff, failures := wait.Backoff{First: 5 * time.Millisecond, Limit: time.Second}, 0
	for {
		raw, err := g.socket.Accept()
		if g.ctx.Err() != nil {
			if err == nil {
				raw.Close()
			}
			return nil
		}
		if err != nil {
			if errors.Is(err, net.ErrClosed) {
				return fmt.Errorf("%s socket %s: %w", g.options.Side, g.Addr(), err)
			}
			// There are no file descriptors left, or the client has already gone. Neither ends the service.
			g.options.Log.Warn("cannot accept a connection", "side", g.options.Side.String(), "error", err)
			wait.For(g.ctx, backoff.Delay(failures))
			failures++
			continue
		}
		failures = 0
		g.counts.accepted.Add(1)
		c := &conn{Conn: raw, registry: g.options.Registry, budget: handshakeBytes}
		if g.full(c) {
			continue
		}
		switch g.admit.enter(c) {
		case start:
			g.begin(c)
		case refuse:
			g.counts.overflow.Add(1)
			g.refused.add(c, errOverflow)
			c.Close()
		case enqueue:
		}
	}
}

var errOverflow = errors.New("too many connections are waiting for their handshake")

// full counts c among the open connections, or closes it when there are too many.
func (g *Gate) full(c *conn) bool {
	if g.options.MaxConnections <= 0 {
		return false
	}
	if g.open.Add(1) > int64(g.options.MaxConnections) {
		g.open.Add(-1)
		g.counts.overflow.Add(1)
		g.refused.add(c, errCrowded)
		c.Close()
		return true
	}
	c.ended = func() { g.open.Add(-1) }
	return false
}

var errCrowded = errors.New("too many connections are open")

// begin runs c's handshake, and after it those of waiting connections, in one goroutine. Close waits for it.
func (g *Gate) begin(c *conn) {
	g.work.Go(func() {
		for ; c != nil; c = g.admit.leave(c) {
			g.admitOne(c)
		}
	})
}

// Close stops accepting, ends every unfinished handshake and waits for them. Connections that were passed to a server stay open until the
// server or the registry closes them.
func (g *Gate) Close() error {
	err := g.stop()
	g.serving.Wait()
	for _, c := range g.admit.drain() {
		c.Close()
	}
	g.work.Wait()
	return err
}

func (g *Gate) stop() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.stopped {
		return nil
	}
	g.stopped = true
	g.cancel()
	for _, r := range g.routes {
		r.Close()
	}
	return g.socket.Close()
}

// admitOne does c's handshake and passes it to the server of its protocol.
func (g *Gate) admitOne(c *conn) {
	defer func() {
		if r := recover(); r != nil { // crypto code gets input from strangers here: a panic must end only this connection
			g.options.Log.Error("panic in a handshake", "side", g.options.Side.String(), "error", fmt.Sprint(r))
			c.Close()
		}
	}()
	ctx, cancel := context.WithTimeout(g.ctx, handshakeLimit)
	defer cancel()
	to, served, err := g.welcome(ctx, c)
	if err == nil {
		err = to.deliver(ctx, served)
	}
	if err != nil {
		if g.ctx.Err() == nil {
			g.counts.rejected.Add(1)
			g.refused.add(c, err)
		}
		c.Close()
	}
}

// welcome finds the protocol of c and authenticates the client.
func (g *Gate) welcome(ctx context.Context, c *conn) (*route, net.Conn, error) {
	secure := g.options.TLS != nil
	if secure && g.options.Plain {
		first, err := sniff(ctx, c, func(b []byte) bool { return len(b) == 0 })
		if err != nil {
			return nil, nil, err
		}
		secure = first[0] == tlsHandshakeRecord
	}
	if secure {
		return g.welcomeTLS(ctx, c)
	}
	return g.welcomePlain(ctx, c)
}

func (g *Gate) welcomePlain(ctx context.Context, c *conn) (*route, net.Conn, error) {
	to, err := g.plainRoute(ctx, c)
	if err != nil {
		return nil, nil, err
	}
	c.live = Live{Side: g.options.Side, Principal: g.stranger(to), Remote: c.RemoteAddr()}
	c.budget = -1
	g.options.Registry.add(c)
	return to, c, nil
}

// stranger returns the principal of a client without a certificate.
func (g *Gate) stranger(to *route) policy.Principal {
	switch {
	case !g.options.Open || g.options.Side == PublicSide || g.options.Side == PKISide:
		return policy.Principal{}
	case g.options.Side == PeerSide && to != g.routes[3]:
		return unauthenticatedPeer()
	}
	return policy.NewAnonymous()
}

// welcomeTLS does the handshake. VerifyConnection verifies the certificate, but it proves the client's identity only after the handshake.
func (g *Gate) welcomeTLS(ctx context.Context, c *conn) (*route, net.Conn, error) {
	var offered []string
	var p *proof
	id := g.options.TLS
	m := id.fresh()
	secured := tls.Server(c, helloConfig(id.env.Now, func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		c.serverName, offered = hello.ServerName, hello.SupportedProtos
		config := serverConfig(id.env.Now, id.settings, m, g.protocols(offered))
		if config.Certificates = id.stapled(m); m.previous != nil && g.options.Side == PublicSide && !followsLinks(hello) {
			config.Certificates = m.previous
		}
		if g.options.Asks != nil && g.options.Asks(ctx) {
			config.ClientAuth = tls.RequestClientCert
		}
		config.VerifyConnection = func(cs tls.ConnectionState) error {
			var err error
			p, err = id.verifyClient(ctx, m, cs, c.RemoteAddr())
			return err
		}
		return config, nil
	}))
	if err := secured.HandshakeContext(ctx); err != nil {
		if ctx.Err() != nil && g.ctx.Err() == nil {
			err = fmt.Errorf("the handshake took longer than %s: %w", handshakeLimit, err)
		}
		return nil, nil, err
	}
	to, err := g.secureRoute(secured.ConnectionState().NegotiatedProtocol, offered)
	if err != nil {
		return nil, nil, err
	}
	c.budget, c.identity, c.encrypted = -1, id, true
	c.live = Live{Side: g.options.Side, Principal: g.stranger(to), Remote: c.RemoteAddr()}
	if p == nil {
		if shown := secured.ConnectionState().PeerCertificates; len(shown) > 0 && g.options.Asks != nil {
			c.shown = shown[0]
		}
		g.options.Registry.add(c)
		return to, secured, nil
	}
	c.chain, c.cluster, c.late = p.chain, p.cluster, p.late
	c.live.Certificates, c.live.Member, c.live.Expired = p.names, p.member, p.expired
	if err := g.belongs(p, to); err != nil {
		return nil, nil, err
	}
	if p.dismissed && to != g.routes[2] {
		return nil, nil, &refusal{err: errRevoked, reason: "it was revoked in this cluster", cert: p.chain[0]}
	}
	if p.dismissed { // the principal stays nobody's
		c.live.Principal, c.live.Dismissed = policy.Principal{}, true
		return to, secured, nil
	}
	c.live.Principal, c.live.Subject, c.live.Until = g.principal(p, to), p.chain[0].Subject, p.chain[0].NotAfter
	g.options.Registry.add(c)
	if err := id.current.Load().still(c); err != nil {
		return nil, nil, &refusal{err: err, reason: "it was revoked or its CA removed during the handshake", cert: p.chain[0]}
	}
	if err := id.revoked(p); err != nil {
		return nil, nil, err
	}
	if id.env.Accepted != nil && c.live.Principal.Kind() == policy.Holder {
		id.env.Accepted(p.names[0])
	}
	return to, secured, nil
}

// principal returns the principal for a proof on this gate. Its name is empty if the common name must not be used as a user name (etcd
// without --client-cert-auth).
func (g *Gate) principal(p *proof, to *route) policy.Principal {
	name := ""
	if g.options.TLS.settings.cnIsUser {
		name = p.chain[0].Subject.CommonName
	}
	switch {
	case g.options.Side != PeerSide || to == g.routes[3]:
		return policy.NewHolder(name, p.names[0], p.role, g.options.Open)
	case p.member != 0 || g.options.TLS.config.Issued == nil:
		return policy.NewMember(p.chain[0].Subject.CommonName, p.names[0])
	}
	return policy.Principal{} // a member certificate that names no member
}

// belongs refuses a valid certificate that is not for the chosen protocol. On a port that members and agents share, an issued certificate
// is for one of the two; with Config.ServerName, that name distinguishes servers from agents.
func (g *Gate) belongs(p *proof, to *route) error {
	if g.options.Routes&ServePeer == 0 {
		return nil
	}
	config, leaf := &g.options.TLS.config, p.chain[0]
	switch {
	case config.Issued != nil && to == g.routes[3] && p.role != policy.RoleAgent:
		return &refusal{err: errNotAllowed, reason: "it is not an agent's certificate, but this is the agents' RPC", cert: leaf}
	case config.Issued != nil && to != g.routes[3] && p.role != policy.RoleMember:
		return &refusal{err: errNotAllowed, reason: "it is not a member's certificate, but this is the members' protocol", cert: leaf}
	case config.ServerName != "" && to == g.routes[2] && leaf.VerifyHostname(config.ServerName) != nil:
		return &refusal{err: errNotAllowed, reason: fmt.Sprintf("it is not for %s, so its holder is no server", config.ServerName), cert: leaf}
	}
	return nil
}

// unauthenticatedPeer returns the principal for a peer connection without authentication: plain text or auto-tls.
func unauthenticatedPeer() policy.Principal {
	return policy.NewMember("unauthenticated peer", policy.Certificate{})
}

// verifyClient is the VerifyConnection of accepted connections.
func (i *Identity) verifyClient(ctx context.Context, m *material, cs tls.ConnectionState, remote net.Addr) (*proof, error) {
	if !i.settings.demandCert {
		return nil, nil
	}
	if len(cs.PeerCertificates) == 0 {
		return nil, errNotAllowed
	}
	p, err := m.verify(cs.PeerCertificates, i.env.Now(), usage(false))
	if err != nil {
		return nil, err
	}
	if err := i.config.strong(p.chain); err != nil {
		return nil, err
	}
	if err := i.config.allowed(p.chain[0]); err != nil {
		return nil, err
	}
	if i.lookups != nil {
		if err := i.lookups.check(ctx, p.chain[0], remote); err != nil {
			return nil, err
		}
	}
	err = i.revoked(p) // checked here so that the client gets the TLS error; checked again once the connection is in the registry
	if errors.Is(err, errRevoked) && i.config.Side == PeerSide && p.member != 0 && i.env.Dismissed != nil && i.env.Dismissed(p.member) {
		p.dismissed, err = true, nil
	}
	return p, err
}
