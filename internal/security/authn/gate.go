package authn

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/base/fdlimit"
	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/policy"
)

// Routes is the set of protocols served behind a gate.
type Routes uint8

// Routes that a gate can serve. The valid combinations are gRPC, HTTP or both; the peer transport,
// optionally with either HTTP or the agent RPC; and ServeStream alone, which accepts any protocol
// over TLS.
const (
	ServeGRPC Routes = 1 << iota
	ServeWeb
	ServePeer
	ServeAgent
	ServeStream
)

// GateOptions describes one listening socket. The zero value is invalid.
type GateOptions struct {
	Side   Side
	Routes Routes
	TLS    *Identity // nil disables TLS on this socket
	Plain  bool      // accept plaintext; if TLS is also set, the first byte of a connection selects the mode
	// Enrolled, if not nil, adds enrollment calls and issued certificates to the port of a Consul
	// server. On a plaintext port, it also decides whether plaintext is still accepted.
	Enrolled *Enrolled
	// Open is set by `holdfast etcd`. If Open is true, a client without a certificate is
	// policy.Anonymous instead of policy.Nobody. Anonymous clients have all permissions while
	// authentication is disabled, as in etcd. On the peer side, every accepted connection is
	// treated as a member.
	Open bool
	// Passwords makes the certificate optional on a client port of `holdfast server`. A TLS client
	// without one is policy.NewPasswordClient.
	Passwords bool
	// MaxPasswordClients limits the connections of such clients, so that strangers cannot exhaust the
	// file descriptors of the process. The default is 4096.
	MaxPasswordClients int
	// Local, if not nil, makes the socket an admin socket. It accepts only the given users, as
	// admins, and identifies them by their peer credentials instead of TLS.
	Local *LocalAdmins
	// RequestCert reports whether to request an optional client certificate. RequestCert applies
	// only to the public side. The gate does not verify the certificate or derive a principal from
	// it; see UnverifiedCertFromContext. If nil, no certificate is requested.
	RequestCert func(context.Context) bool
	// Turns, if not nil, is the queue for handshakes and for the expensive work of the connections. An
	// admin socket ignores it.
	Turns    *turns.Queue
	Registry *Registry
	Log      *slog.Logger
	Now      func() time.Time

	// Refused, if not nil, is called for every rejected handshake, with or without a certificate,
	// so that the rejection can be audited. Unauthenticated clients can trigger any number of
	// calls.
	Refused func(Refusal)

	MaxHandshakes, MaxHandshakesPerAddress int // default to 512 and 128
	// MaxConnections limits the open connections on this socket. The default is 512 on the public
	// side and unlimited on other sides. The limit prevents unauthenticated clients from exhausting
	// the file descriptors of the process.
	MaxConnections int

	descriptors func() fdlimit.Limit // set only by tests
}

// Refusal describes a rejected handshake, including the certificate that caused the rejection, if
// any.
type Refusal struct {
	Side                    Side
	Remote, ServerName      string
	Subject, Issuer, Serial string
	Reason                  string // human-readable explanation
	Err                     error

	// ForeignPeer is true if the client dialed as a member does, and then aborted the handshake with an
	// alert. A member of another cluster does so, because it rejects this member's certificate.
	ForeignPeer bool
}

// Gate accepts connections on one socket, authenticates them, and hands each to the server for its
// protocol.
type Gate struct {
	options GateOptions
	socket  net.Listener
	admit   admission
	routes  [5]*route
	refused refusalLog
	counts  gateCounts
	open    atomic.Int64 // open connections; counted only if they are limited

	ctx    context.Context // ends with Close
	cancel context.CancelFunc
	work   sync.WaitGroup // running handshakes; incremented only while Serve runs

	mu      sync.Mutex
	stopped bool
	serving sync.WaitGroup
}

type gateCounts struct {
	accepted, rejected, overflow atomic.Uint64
}

// NewGate returns a gate that takes ownership of socket. Call Serve to run the gate.
func NewGate(socket net.Listener, o GateOptions) (*Gate, error) {
	switch {
	case o.Side == noSide || o.Side > ProbeSide || o.Registry == nil || o.Log == nil || o.Now == nil:
		return nil, fmt.Errorf("%w: gate: side, registry, log and clock are required", ErrConfig)
	case o.RequestCert != nil && o.Side != PublicSide:
		return nil, fmt.Errorf("%w: gate: only the public side may request unverified certificates", ErrConfig)
	case o.Local != nil && (o.Side != ClientSide || o.TLS != nil || o.Plain || o.Routes&^(ServeGRPC|ServeWeb) != 0):
		return nil, fmt.Errorf("%w: gate: an admin socket serves only the client APIs, to local admins", ErrConfig)
	case o.Passwords && (o.Side != ClientSide || o.Open):
		return nil, fmt.Errorf("%w: gate: only a client port with issued certificates accepts password clients", ErrConfig)
	case o.TLS == nil && !o.Plain && o.Local == nil:
		return nil, fmt.Errorf("%w: gate: neither TLS nor plaintext is enabled", ErrConfig)
	case o.Routes&ServeStream != 0 && (o.Routes != ServeStream || o.Plain):
		return nil, fmt.Errorf("%w: gate: streams require TLS and a dedicated socket", ErrConfig)
	case o.Routes == 0 || o.Routes >= 1<<5 || o.Routes&ServePeer != 0 && o.Routes&ServeGRPC != 0 || o.Routes&ServeAgent != 0 && o.Routes != ServePeer|ServeAgent:
		return nil, fmt.Errorf("%w: gate: invalid routes %03b", ErrConfig, o.Routes)
	case o.Enrolled != nil && (o.Side != PeerSide || o.Routes != ServePeer|ServeAgent):
		return nil, fmt.Errorf("%w: gate: enrollment requires the port of a Consul server", ErrConfig)
	case o.TLS != nil && len(o.TLS.current.Load().server) == 0:
		return nil, fmt.Errorf("%w: gate: KeyFile and CertFile must both be present[key: , cert: ]", ErrConfig)
	}
	if o.MaxHandshakes <= 0 {
		o.MaxHandshakes = defaultHandshakes
	}
	if o.MaxHandshakesPerAddress <= 0 {
		o.MaxHandshakesPerAddress = defaultPerAddress
	}
	if o.MaxConnections <= 0 && o.Side.Unauthenticated() {
		o.MaxConnections = defaultPublicConnections
	}
	o.MaxPasswordClients = cmp.Or(o.MaxPasswordClients, 4096)
	if o.Local != nil {
		o.Turns = nil
	}
	if o.descriptors == nil {
		o.descriptors = fdlimit.Current
	}
	g := &Gate{options: o, socket: socket}
	g.admit = admission{
		maxActive: o.MaxHandshakes, maxPerAddress: o.MaxHandshakesPerAddress, maxWaiting: o.MaxHandshakes * waitingFactor,
		perAddr: map[string]int{}, running: map[string]int{},
	}
	g.refused = refusalLog{log: o.Log, now: o.Now, side: o.Side, onRefusal: o.Refused}
	g.ctx, g.cancel = context.WithCancel(context.Background())
	for i := range g.routes {
		g.routes[i] = &route{gate: g, conns: make(chan net.Conn), done: make(chan struct{})}
		if o.Routes&(1<<i) == 0 {
			g.routes[i].Close()
		}
	}
	return g, nil
}

// GRPC returns the listener for a grpc-go server that uses Credentials. The listener of any route
// that is not in Routes is already closed.
func (g *Gate) GRPC() net.Listener { return g.routes[0] }

// Web returns the listener for an http.Server that uses ConnContext. The listener receives HTTP/1.1
// connections, and HTTP/2 connections from clients that also offer http/1.1. The handler must pass
// requests with content type application/grpc to the gRPC server's ServeHTTP.
func (g *Gate) Web() net.Listener { return g.routes[1] }

// Peer returns the listener for the peer transport. The dialing side must send first. The first
// byte must not be an uppercase letter, or the connection is detected as HTTP.
func (g *Gate) Peer() net.Listener { return g.routes[2] }

// Agent returns the listener for the agent RPC.
func (g *Gate) Agent() net.Listener { return g.routes[3] }

// Stream returns the listener for connections of any protocol.
func (g *Gate) Stream() net.Listener { return g.routes[4] }

// Addr returns the address of the socket.
func (g *Gate) Addr() net.Addr { return g.socket.Addr() }

// Weaknesses lists this socket's settings that are less secure than Holdfast's defaults. For TLS
// settings, see Identity.Weaknesses.
func (g *Gate) Weaknesses() []string {
	if e := g.options.Enrolled; e != nil && e.current.Load().RequireTLS {
		return nil
	}
	if !g.options.Plain || g.options.Side == PKISide || g.options.Side == ProbeSide { // PKI objects are signed, and probes carry no data
		return nil
	}
	return []string{fmt.Sprintf("%s side: %s uses plain text: %s", g.options.Side, g.Addr(), plaintextRisk(g.options.Side, g.Addr().Network() == "unix"))}
}

// plaintextRisk describes the risk of serving the given side in plaintext. A Unix socket is not
// exposed to eavesdropping.
func plaintextRisk(side Side, unix bool) string {
	switch {
	case unix && side == PeerSide:
		return "anyone who can open this socket has root access"
	case unix:
		return "anyone who can open this socket is accepted"
	case side == PeerSide:
		return "anyone reaching the peer port is root, and an attacker on the network can read and modify all traffic"
	case side == MetricsSide:
		return "an attacker on the network can read and falsify metrics and health checks, but cannot change the cluster through this port"
	case side == PublicSide:
		return "an attacker on the network can modify the responses to clients that have no certificate yet"
	}
	return "an attacker on the network can read and modify all traffic"
}

// Serve accepts connections until Close is called or the socket fails permanently. Serve returns
// nil after Close. The caller must always call Close, which waits for running handshakes.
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
			// The process is out of file descriptors, or the client has already disconnected. Both
			// errors are temporary.
			g.options.Log.Warn("cannot accept a connection", "side", g.options.Side.String(), "error", err)
			wait.For(g.ctx, backoff.Delay(failures))
			failures++
			continue
		}
		failures = 0
		g.counts.accepted.Add(1)
		c := &conn{Conn: raw, registry: g.options.Registry, budget: handshakeBytes, host: addressOf(raw), queue: g.options.Turns, accepted: time.Now()}
		if g.rejectIfFull(c) {
			continue
		}
		switch g.admit.enter(c) {
		case start:
			g.begin(c)
		case refuse:
			g.shed(c, errOverflow)
		case enqueue:
		}
	}
}

var errOverflow = errors.New("too many connections are waiting for their handshake")

// shed rejects c before its handshake.
func (g *Gate) shed(c *conn, why error) {
	g.counts.overflow.Add(1)
	g.refused.add(c, why)
	c.Close()
}

// rejectIfFull closes c and returns true if a connection limit has been reached. Otherwise,
// rejectIfFull increments the count of open connections.
func (g *Gate) rejectIfFull(c *conn) bool {
	if g.takesReserve(c) {
		g.shed(c, errNoDescriptors)
		return true
	}
	if g.options.MaxConnections <= 0 {
		return false
	}
	if g.open.Add(1) > int64(g.options.MaxConnections) {
		g.open.Add(-1)
		g.shed(c, errTooManyConnections)
		return true
	}
	c.onClose = func() { g.open.Add(-1) }
	return false
}

var errTooManyConnections = errors.New("too many connections are open")

// begin starts a goroutine that performs the handshake for c and then for queued connections. Close
// waits for the goroutine.
func (g *Gate) begin(c *conn) {
	g.work.Go(func() {
		for ; c != nil; c = g.admit.leave(c) {
			g.admitOne(c)
		}
	})
}

// Close stops accepting connections, cancels unfinished handshakes and waits for them to exit.
// Connections already handed to a server stay open until the server or the registry closes them.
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

// admitOne performs the handshake for c and hands c to the server for its protocol.
func (g *Gate) admitOne(c *conn) {
	defer func() {
		if r := recover(); r != nil { // crypto code handles untrusted input here, so a panic must affect only this connection
			g.options.Log.Error("panic in a handshake", "side", g.options.Side.String(), "error", fmt.Sprint(r))
			c.Close()
		}
	}()
	ctx, cancel := context.WithTimeout(g.ctx, handshakeTimeout)
	defer cancel()
	to, served, err := g.accept(ctx, c)
	if err == nil && to == nil { // an enrollment call, which has been served
		c.Close()
		return
	}
	if err == nil {
		err = g.checkClientShare(c, to)
	}
	if err == nil {
		err = to.deliver(ctx, served)
	}
	if err != nil {
		if g.ctx.Err() == nil {
			if errors.Is(err, errHungUp) {
				g.admit.gaveUp()
			}
			g.counts.rejected.Add(1)
			g.refused.add(c, err)
		}
		c.Close()
	}
}

// accept detects the protocol of c and authenticates the client.
func (g *Gate) accept(ctx context.Context, c *conn) (*route, net.Conn, error) {
	if g.options.Local != nil {
		return g.acceptLocal(ctx, c)
	}
	secure := g.options.TLS != nil
	if !secure && g.options.Enrolled != nil {
		return g.acceptSwitching(ctx, c)
	}
	if secure && g.options.Plain {
		first, err := sniff(ctx, c, func(b []byte) bool { return len(b) == 0 })
		if err != nil {
			return nil, nil, err
		}
		secure = first[0] == tlsHandshakeRecord
	}
	if secure {
		return g.acceptTLS(ctx, c)
	}
	return g.acceptPlain(ctx, c)
}

func (g *Gate) acceptPlain(ctx context.Context, c *conn) (*route, net.Conn, error) {
	to, err := g.plainRoute(ctx, c)
	if err != nil {
		return nil, nil, err
	}
	c.live = Live{Side: g.options.Side, Principal: g.unauthenticatedPrincipal(to), Remote: c.RemoteAddr()}
	c.budget = -1
	g.options.Registry.add(c)
	return to, c, nil
}

// unauthenticatedPrincipal returns the principal of a client without a certificate.
func (g *Gate) unauthenticatedPrincipal(to *route) policy.Principal {
	switch {
	case !g.options.Open || g.options.Side.Unauthenticated():
		return policy.Principal{}
	case g.options.Side == PeerSide && to != g.routes[3]:
		return unauthenticatedPeer()
	}
	return policy.NewAnonymous()
}

// acceptTLS performs the TLS handshake. VerifyConnection verifies the certificate, but the
// client's identity is proven only once the handshake completes.
func (g *Gate) acceptTLS(ctx context.Context, c *conn) (*route, net.Conn, error) {
	var offered []string
	var p *verifiedPeer
	var enrolled *enrolledHandshake
	var lacksTLS13 bool
	id := g.options.TLS
	m := id.fresh()
	secured := tls.Server(c, helloConfig(id.env.Now, func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		c.serverName, offered = hello.ServerName, hello.SupportedProtos
		lacksTLS13 = !slices.Contains(hello.SupportedVersions, tls.VersionTLS13)
		c.asMember = slices.Equal(offered, []string{PeerProtocol})
		if enrolled = g.enrolledHello(hello, EnrollProtocol, NodeProtocol); enrolled != nil {
			return enrolled.config(m.server), nil
		}
		config := serverConfig(id.env.Now, id.settings, m, g.protocols(offered))
		config.DynamicRecordSizingDisabled = g.options.Side == PublicSide // EST clients expect a response in one record
		if config.Certificates = id.stapled(m); m.previous != nil && g.options.Side == PublicSide && !followsLinks(hello) {
			config.Certificates = m.previous
		}
		if g.options.Passwords || g.options.RequestCert != nil && g.options.RequestCert(ctx) {
			config.ClientAuth = tls.RequestClientCert
		}
		config.VerifyConnection = func(cs tls.ConnectionState) error {
			if g.options.Passwords && len(cs.PeerCertificates) == 0 {
				return nil
			}
			var err error
			p, err = id.verifyClient(ctx, m, cs, c.RemoteAddr())
			return err
		}
		return config, nil
	}))
	if err := g.handshake(ctx, c, secured); err != nil {
		if ctx.Err() != nil && g.ctx.Err() == nil {
			err = fmt.Errorf("the handshake took longer than %s: %w", handshakeTimeout, err)
		}
		if lacksTLS13 && id.settings.min == tls.VersionTLS13 {
			err = &refusal{err: err, reason: "the client does not support TLS 1.3; to accept TLS 1.2, lower " + id.config.minVersionSetting()}
		}
		return nil, nil, err
	}
	if enrolled != nil {
		return enrolled.finish(ctx, c, secured)
	}
	to, err := g.secureRoute(secured.ConnectionState().NegotiatedProtocol, offered)
	if err != nil {
		return nil, nil, err
	}
	c.budget, c.identity, c.encrypted = -1, id, true
	c.live = Live{Side: g.options.Side, Principal: g.unauthenticatedPrincipal(to), Remote: c.RemoteAddr()}
	if p == nil {
		if shown := secured.ConnectionState().PeerCertificates; len(shown) > 0 && g.options.RequestCert != nil {
			c.unverifiedCert = shown[0]
		}
		if g.options.Passwords {
			if g.options.Registry.passwordClients.Load() >= int64(g.options.MaxPasswordClients) {
				return nil, nil, errTooManyConnections
			}
			c.live.Principal = policy.NewPasswordClient()
		}
		g.options.Registry.add(c)
		return to, secured, nil
	}
	c.chain, c.cluster, c.late = p.chain, p.cluster, p.late
	c.live.Certificates, c.live.Member, c.live.Expired = p.names, p.member, p.expired
	if err := g.checkRoute(p, to); err != nil {
		return nil, nil, err
	}
	if p.removed && to != g.routes[2] {
		return nil, nil, &refusal{err: errRevoked, reason: "it was revoked in this cluster", cert: p.chain[0]}
	}
	if p.removed { // a removed member gets no principal
		c.live.Principal, c.live.Removed = policy.Principal{}, true
		return to, secured, nil
	}
	c.live.Principal, c.live.Subject, c.live.Until = g.principal(p, to), p.chain[0].Subject, p.chain[0].NotAfter
	g.options.Registry.add(c)
	if err := id.current.Load().checkStillValid(c); err != nil {
		return nil, nil, &refusal{err: err, reason: "it was revoked or its CA removed during the handshake", cert: p.chain[0]}
	}
	if err := id.revoked(p); err != nil {
		return nil, nil, err
	}
	if id.env.Accepted != nil && c.live.Principal.Kind() == policy.Holder {
		id.env.Accepted(p.names[0], p.chain[0])
	}
	return to, secured, nil
}

// principal returns the principal for a verified peer on this gate. The name is empty if the common
// name must not be used as a user name (etcd without --client-cert-auth).
func (g *Gate) principal(p *verifiedPeer, to *route) policy.Principal {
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
	return policy.Principal{} // a member certificate without a member ID
}

// checkRoute rejects a certificate that is valid but not intended for the chosen protocol. On a
// port shared by members and agents, an issued certificate is valid for only one of the two
// protocols. If Config.ServerName is set, the server name distinguishes servers from agents.
func (g *Gate) checkRoute(p *verifiedPeer, to *route) error {
	if g.options.Routes&ServePeer == 0 {
		return nil
	}
	config, leaf := &g.options.TLS.config, p.chain[0]
	switch {
	case config.Issued != nil && to == g.routes[3] && p.role != policy.RoleAgent:
		return &refusal{err: errNotAllowed, reason: "agent RPC requires an agent certificate", cert: leaf}
	case config.Issued != nil && to != g.routes[3] && p.role != policy.RoleMember:
		return &refusal{err: errNotAllowed, reason: "the peer protocol requires a member certificate", cert: leaf}
	case config.ServerName != "" && to == g.routes[2] && leaf.VerifyHostname(config.ServerName) != nil:
		return &refusal{err: errNotAllowed, reason: fmt.Sprintf("the certificate is not valid for the server name %s", config.ServerName), cert: leaf}
	}
	return nil
}

// unauthenticatedPeer returns the principal for a plaintext or auto-tls peer connection.
func unauthenticatedPeer() policy.Principal {
	return policy.NewMember("unauthenticated peer", policy.Certificate{})
}

// verifyClient implements VerifyConnection for accepted connections.
func (i *Identity) verifyClient(ctx context.Context, m *material, cs tls.ConnectionState, remote net.Addr) (*verifiedPeer, error) {
	if !i.settings.requireCert {
		return nil, nil
	}
	if len(cs.PeerCertificates) == 0 {
		return nil, errNotAllowed
	}
	p, err := m.verify(cs.PeerCertificates, i.env.Now(), x509.ExtKeyUsageClientAuth)
	if err != nil {
		return nil, err
	}
	if err := i.config.checkStrength(p.chain); err != nil {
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
	if errors.Is(err, errRevoked) && i.config.Side == PeerSide && p.member != 0 && i.env.Removed != nil && i.env.Removed(p.member) {
		p.removed, err = true, nil
	}
	return p, err
}
