package authn

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"slices"

	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
)

// acceptSwitching accepts a connection on a port that has no certificate files. The state of
// GateOptions.Enrolled determines whether plaintext and TLS are accepted.
func (g *Gate) acceptSwitching(ctx context.Context, c *conn) (*route, net.Conn, error) {
	e := g.options.Enrolled
	first, err := sniff(ctx, c, func(b []byte) bool { return len(b) == 0 })
	if err != nil {
		return nil, nil, err
	}
	if first[0] != tlsHandshakeRecord {
		to, served, err := g.acceptPlain(ctx, c)
		if err == nil { // checked after the registration, so that either Set or this check closes c
			err = e.current.Load().checkLive(c)
		}
		return to, served, err
	}
	var h *enrolledHandshake
	secured := tls.Server(c, helloConfig(e.env.Now, func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		m := e.current.Load()
		if h = g.enrolledHello(hello, EnrollProtocol, NodeProtocol, PeerProtocol, AgentProtocol); h == nil || len(m.own) == 0 {
			return nil, errNotServed
		}
		if h.protocol == PeerProtocol && m.RequireTLS && len(m.Roots) == 0 {
			// A server that awaits approval can have no peers. It sends no alert, because any
			// response to ProbeClusterID would prevent the recovery that its approval depends on.
			c.Close()
			return nil, errNotEnrolled
		}
		return h.config(m.own), nil
	}))
	if err := secured.HandshakeContext(ctx); err != nil {
		return nil, nil, err
	}
	return h.finish(ctx, c, secured)
}

// enrolledHandshake is an incoming handshake that GateOptions.Enrolled decides.
type enrolledHandshake struct {
	gate     *Gate
	protocol string
	peer     *verifiedPeer // nil for an enrollment call
}

// enrolledHello returns the handshake for a client that offers exactly one of the given protocols,
// and nil for all other clients.
func (g *Gate) enrolledHello(hello *tls.ClientHelloInfo, protocols ...string) *enrolledHandshake {
	if g.options.Enrolled == nil || len(hello.SupportedProtos) != 1 || !slices.Contains(protocols, hello.SupportedProtos[0]) {
		return nil
	}
	return &enrolledHandshake{gate: g, protocol: hello.SupportedProtos[0]}
}

func (h *enrolledHandshake) config(own []tls.Certificate) *tls.Config {
	e := h.gate.options.Enrolled
	config := serverConfig(e.env.Now, settings{min: tls.VersionTLS13, requireCert: true}, &material{server: own}, []string{h.protocol})
	config.VerifyConnection = func(cs tls.ConnectionState) (err error) {
		m, unit := e.current.Load(), ServerUnit
		switch {
		case len(cs.PeerCertificates) == 0:
			return errNotAllowed
		case h.protocol == EnrollProtocol && e.o.Serve != nil:
			return certs.CheckKey(cs.PeerCertificates[0].PublicKey) // the certificate only carries the key
		case h.protocol == EnrollProtocol || !m.AcceptTLS:
			return errNotServed
		case h.protocol == NodeProtocol:
			unit = NodeUnit
		}
		h.peer, err = m.verify(cs.PeerCertificates, e.env.Now(), unit, x509.ExtKeyUsageClientAuth)
		return err
	}
	return config
}

// finish assigns the principal and the route after the handshake. An enrollment call is served
// here, within the gate's limits for handshakes, and reaches no route.
func (h *enrolledHandshake) finish(ctx context.Context, c *conn, secured *tls.Conn) (*route, net.Conn, error) {
	g, e, p := h.gate, h.gate.options.Enrolled, h.peer
	defer context.AfterFunc(ctx, func() { c.Close() })()
	if h.protocol == EnrollProtocol {
		if _, err := secured.Write([]byte{0}); err != nil {
			return nil, nil, err
		}
		leaf := secured.ConnectionState().PeerCertificates[0]
		e.o.Serve(ctx, secured, Applicant{Key: leaf.PublicKey, Digest: certs.KeyDigest(leaf), Remote: c.RemoteAddr().String()})
		return nil, nil, nil
	}
	leaf, to := p.chain[0], g.routes[3]
	c.budget, c.encrypted, c.enrolled, c.chain = -1, true, true, p.chain
	c.live = Live{Side: PeerSide, Remote: c.RemoteAddr(), Certificates: p.names, Subject: leaf.Subject, Until: leaf.NotAfter}
	switch h.protocol {
	case PeerProtocol:
		c.live.Principal, to = serverPeer(p), g.routes[2]
	case AgentProtocol:
		c.live.Principal = policy.NewHolder(leaf.Subject.CommonName, p.names[0], policy.RoleNone, g.options.Open)
	default:
		c.live.Principal = policy.NewHolder(leaf.Subject.CommonName, p.names[0], policy.RoleAgent, g.options.Open)
	}
	g.options.Registry.add(c)
	if err := e.current.Load().checkLive(c); err != nil {
		return nil, nil, &refusal{err: err, reason: "it was revoked or its CA removed during the handshake", cert: leaf}
	}
	_, err := secured.Write([]byte{0})
	return to, secured, err
}

func serverPeer(p *verifiedPeer) policy.Principal {
	return policy.NewMember(p.chain[0].Subject.CommonName, p.names[0])
}
