package authn

import (
	"context"
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/certs"
)

// This file and enrolled_gate.go authenticate Consul agents whose certificates were issued by the
// servers of their own cluster (package agenttls).

const (
	// NodeProtocol is the ALPN name under which a client agent with an issued certificate uses the
	// agent RPC. Such a certificate is accepted under no other name.
	NodeProtocol = "holdfast-node/1"
	// EnrollProtocol is the ALPN name of the call in which an agent obtains its certificate.
	EnrollProtocol = "holdfast-enroll/1"

	// ServerUnit and NodeUnit are the organizational units that distinguish the issued certificates
	// of servers from those of client agents. An applicant has no influence on the unit.
	ServerUnit = "Holdfast Consul server"
	NodeUnit   = "Holdfast Consul client agent"

	// IssuerOrganization is the organization in the subject of each server's issuer.
	IssuerOrganization = "Holdfast agent CA"

	// enrollAnswerBytes limits the response to an enrollment call.
	enrollAnswerBytes = 4 << 20
)

// EnrolledState is the certificate of an agent, the issuers that it trusts, and its use of
// plaintext. The zero value uses only plaintext.
type EnrolledState struct {
	Own       Pair // the agent's key, with a self-signed certificate unless Certified is set
	Certified bool
	Roots     []*x509.Certificate // the issuers of all servers
	Revoked   []string            // digests of the keys that are rejected; see certs.KeyDigest

	AcceptTLS  bool // accept the peer protocol and the agent RPC with issued certificates
	DialTLS    bool // open outgoing connections with TLS
	RequireTLS bool // reject plaintext connections
}

// Applicant is the caller of an enrollment call. It has proved only that it holds Key.
type Applicant struct {
	Key    crypto.PublicKey
	Digest string // see certs.KeyDigest
	Remote string
}

// EnrolledOptions configure an Enrolled.
type EnrolledOptions struct {
	// Files verifies servers whose certificates come from an external CA. It may be nil.
	Files *Identity
	// Serve handles an enrollment call. The connection is closed when Serve returns or ctx is done.
	// If Serve is nil, enrollment calls are rejected.
	Serve func(ctx context.Context, c net.Conn, from Applicant)
}

// Enrolled is the TLS identity of a Consul agent that obtains its certificate from its cluster.
// Unlike an Identity, it can change between plaintext and TLS while the agent runs. An Enrolled is
// safe for concurrent use.
type Enrolled struct {
	o       EnrolledOptions
	env     Env
	current atomic.Pointer[enrolledMaterial]
}

// enrolledMaterial is an immutable EnrolledState in the form that handshakes need.
type enrolledMaterial struct {
	EnrolledState
	own     []tls.Certificate
	pool    *x509.CertPool
	revoked map[string]bool
}

// NewEnrolled returns an identity in the zero EnrolledState.
func NewEnrolled(o EnrolledOptions, env Env) *Enrolled {
	e := &Enrolled{o: o, env: env}
	e.current.Store(&enrolledMaterial{pool: x509.NewCertPool()})
	return e
}

// Set replaces the state, and closes the live connections that the new state does not accept. It
// also closes the connections of client agents whose certificate has expired.
func (e *Enrolled) Set(s EnrolledState) error {
	own, err := certificateOf(s.Own)
	if err != nil {
		return err
	}
	m := &enrolledMaterial{EnrolledState: s, own: own, pool: poolOf(s.Roots), revoked: map[string]bool{}}
	for _, key := range s.Revoked {
		m.revoked[key] = true
	}
	e.current.Store(m)
	e.env.Registry.cut(func(c *conn) bool {
		err := m.checkLive(c)
		if err == nil && c.enrolled && hasUnit(c.chain[0], NodeUnit) && e.env.Now().After(c.chain[0].NotAfter) {
			err = errNodeExpired // an agent that could renew has replaced this connection
		}
		if err != nil {
			e.env.Log.Warn("closing a connection that is no longer accepted", "remote-addr", c.live.Remote.String(), "subject", c.live.Subject.CommonName, "error", err)
		}
		return err != nil
	})
	return nil
}

var (
	errPlaintext     = errors.New("this agent requires TLS")
	errNotEnrolled   = errors.New("this agent has not received its certificate yet")
	errNodeAsServer  = errors.New("tls: the certificate of a client agent is not accepted from a server")
	errNodeExpired   = errors.New("the client agent's certificate has expired")
	errNodeRefused   = errors.New("the server did not accept this agent's certificate")
	errWrongProtocol = errors.New("the server does not issue or accept agent certificates: set auto_encrypt.allow_tls on the servers")
)

// checkLive returns an error if the established connection c is not acceptable in this state.
func (m *enrolledMaterial) checkLive(c *conn) error {
	switch {
	case c.live.Side != PeerSide:
		return nil
	case !c.encrypted && m.RequireTLS:
		return errPlaintext
	case !c.enrolled:
		return nil
	case m.revoked[certs.KeyDigest(c.chain[0])]:
		return errRevoked
	case !slices.ContainsFunc(m.Roots, c.chain[1].Equal):
		return errAnchorGone
	}
	return nil
}

func hasUnit(c *x509.Certificate, unit string) bool {
	return slices.Equal(c.Subject.OrganizationalUnit, []string{unit})
}

func isAgentIssuer(c *x509.Certificate) bool {
	return slices.Contains(c.Subject.Organization, IssuerOrganization)
}

// verify verifies a certificate that a server of the cluster issued with the given unit.
func (m *enrolledMaterial) verify(presented []*x509.Certificate, now time.Time, unit string, use x509.ExtKeyUsage) (*verifiedPeer, error) {
	if len(presented) == 0 {
		return nil, errNotAllowed
	}
	if err := checkChainSize(presented, maxChainCertificates); err != nil {
		return nil, err
	}
	leaf := presented[0]
	chains, err := leaf.Verify(x509.VerifyOptions{Roots: m.pool, CurrentTime: now, KeyUsages: []x509.ExtKeyUsage{use}})
	switch {
	case err != nil:
		return nil, &refusal{err: fmt.Errorf("tls: failed to verify certificate: %w", err), reason: explainVerifyError(err, leaf, now, use), cert: leaf}
	case len(chains[0]) != 2 || !hasUnit(leaf, unit):
		return nil, &refusal{err: errNotAllowed, reason: fmt.Sprintf("this protocol requires the certificate of a %s", unit), cert: leaf}
	case m.revoked[certs.KeyDigest(leaf)]:
		return nil, &refusal{err: errRevoked, reason: "it was revoked in this cluster", cert: leaf}
	}
	return &verifiedPeer{chain: chains[0], names: namesOf(chains[0])}, nil
}

// verifyServer verifies the server of an outgoing connection. Once the agent knows the cluster's
// issuers, they alone decide about issued certificates, so that an outdated ca_file does not keep a
// revoked server trusted. issued reports whether those issuers were used.
func (e *Enrolled) verifyServer(cs tls.ConnectionState, host string) (p *verifiedPeer, issued bool, err error) {
	m := e.current.Load()
	external := len(cs.PeerCertificates) > 0 && (len(m.Roots) == 0 || !hasUnit(cs.PeerCertificates[0], ServerUnit))
	if external && e.o.Files != nil {
		e.o.Files.fresh()
		p, err = e.o.Files.verifyServer(cs, Target{Host: host})
		// A revoked server can sign a certificate that lacks ServerUnit, so the issuer decides.
		if err != nil || len(m.Roots) == 0 || !slices.ContainsFunc(p.chain[1:], isAgentIssuer) {
			return p, false, err
		}
	}
	p, err = m.verify(cs.PeerCertificates, e.env.Now(), ServerUnit, x509.ExtKeyUsageServerAuth)
	return p, true, err
}

// Dial connects to a server with PeerProtocol or AgentProtocol. The state determines whether the
// connection uses TLS. A failed handshake never causes a fallback to plaintext.
func (e *Enrolled) Dial(ctx context.Context, dialer *net.Dialer, address, protocol string) (net.Conn, error) {
	if !e.current.Load().DialTLS {
		c, err := DialPlain(ctx, dialer, PlainTarget{Network: "tcp", Address: address, Registry: e.env.Registry})
		if err != nil || !e.current.Load().DialTLS {
			return c, err
		}
		c.Close() // the state changed, and Plaintext may not have counted this connection
	}
	m := e.current.Load()
	if !m.Certified {
		return nil, errNotEnrolled
	}
	if protocol == AgentProtocol && hasUnit(m.own[0].Leaf, NodeUnit) {
		protocol = NodeProtocol
	}
	var p *verifiedPeer
	var issued bool
	c, secured, err := e.handshake(ctx, dialer, address, protocol, m, func(cs tls.ConnectionState) (err error) {
		p, issued, err = e.verifyServer(cs, cs.ServerName)
		return err
	})
	if err != nil {
		return nil, err
	}
	c.budget, c.chain, c.enrolled = -1, p.chain, issued
	if protocol != PeerProtocol {
		c.presented = m.own[0].Leaf
	}
	c.live = Live{Side: PeerSide, Outbound: true, Remote: c.RemoteAddr(), Certificates: p.names, Subject: p.chain[0].Subject, Principal: serverPeer(p)}
	e.env.Registry.add(c)
	if err := e.current.Load().checkLive(c); err != nil {
		c.Close()
		return nil, err
	}
	return secured, nil
}

// DialEnrollment opens the connection for one enrollment call. If unverified is true, a server that
// cannot be verified is accepted, and verified is false. The caller must then treat the server like
// the peer of a plaintext connection.
func (e *Enrolled) DialEnrollment(ctx context.Context, dialer *net.Dialer, address string, unverified bool) (_ net.Conn, verified bool, err error) {
	c, secured, err := e.handshake(ctx, dialer, address, EnrollProtocol, e.current.Load(), func(cs tls.ConnectionState) error {
		_, _, err := e.verifyServer(cs, cs.ServerName)
		if verified = err == nil; unverified {
			return nil
		}
		return err
	})
	if err != nil {
		return nil, false, err
	}
	c.budget = enrollAnswerBytes
	return secured, verified, nil
}

// handshake opens a TLS connection and waits for the byte with which the server accepts it. In TLS
// 1.3 a client otherwise learns of a rejection only after it has sent its first request, and could
// not tell whether that request was executed.
func (e *Enrolled) handshake(ctx context.Context, dialer *net.Dialer, address, protocol string, m *enrolledMaterial, verify func(tls.ConnectionState) error) (*conn, *tls.Conn, error) {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return nil, nil, fmt.Errorf("address %q: %w", address, err)
	}
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	raw, err := wait.DialWith(ctx, dialer, "tcp", address)
	if err != nil {
		return nil, nil, err
	}
	c := &conn{Conn: raw, registry: e.env.Registry, budget: handshakeBytes, encrypted: true}
	config := clientConfig(e.env.Now, settings{min: tls.VersionTLS13}, &material{client: m.own}, func(cs tls.ConnectionState) error {
		if cs.NegotiatedProtocol != protocol {
			return errWrongProtocol
		}
		cs.ServerName = host // crypto/tls omits an IP address
		return verify(cs)
	})
	config.ServerName, config.NextProtos = host, []string{protocol}
	secured := tls.Client(c, config)
	stop := context.AfterFunc(ctx, func() { c.Close() })
	if err = secured.HandshakeContext(ctx); err == nil {
		if _, err = secured.Read(make([]byte, 1)); err != nil {
			err = fmt.Errorf("%w: %w", errNodeRefused, err)
		}
	} else if alert := new(net.OpError); errors.As(err, &alert) && alert.Op == "remote error" && alert.Err.Error() == tls.AlertError(120).Error() {
		err = errWrongProtocol // the alert no_application_protocol
	}
	if !stop() && err == nil {
		err = ctx.Err()
	}
	if err != nil {
		c.Close()
		return nil, nil, fmt.Errorf("TLS handshake with %s failed: %w", address, err)
	}
	return c, secured, nil
}

// Outdated reports whether Dial would now open the outgoing connection c differently, because the
// use of TLS or this agent's certificate has changed.
func (e *Enrolled) Outdated(c net.Conn) bool {
	own, ok := underlying(c)
	m := e.current.Load()
	return ok && (own.encrypted != m.DialTLS || own.presented != nil && m.Certified && !own.presented.Equal(m.own[0].Leaf))
}

// Plaintext returns the number of outgoing plaintext connections to servers.
func (e *Enrolled) Plaintext() (n int) {
	r := e.env.Registry
	r.mu.Lock()
	defer r.mu.Unlock()
	for c := range r.conns {
		if c.live.Side == PeerSide && c.live.Outbound && !c.encrypted {
			n++
		}
	}
	return n
}

// Present makes an identity that has no certificate file serve the given certificate.
func (i *Identity) Present(p Pair) error {
	if i.config.usesFiles() || i.config.AutoTLS || i.config.Issued != nil {
		return fmt.Errorf("%w: the identity already has a certificate", ErrConfig)
	}
	own, err := certificateOf(p)
	if err != nil {
		return err
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	next := *i.current.Load()
	next.server = own
	i.current.Store(&next)
	return nil
}
