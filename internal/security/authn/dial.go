package authn

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"

	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/policy"
)

// Target describes the server of an outgoing connection and what its certificate must prove.
type Target struct {
	Network string // "tcp" (the default) or "unix"
	Host    string // name or address that the certificate must contain; ignored if Member is set
	// Member is the member ID that the certificate must contain if this side's identity was issued
	// by the cluster CA. 0 accepts any member.
	Member    uint64
	Protocols []string // ALPN, in order of preference
}

// Dial connects to address with mutual authentication. The connection is added to the registry, so
// it is closed if the server's certificate is revoked. If dialer is nil, Dial uses a zero
// net.Dialer.
func (i *Identity) Dial(ctx context.Context, dialer *net.Dialer, address string, t Target) (net.Conn, error) {
	if dialer == nil {
		dialer = &net.Dialer{}
	}
	if t.Network == "" {
		t.Network = "tcp"
	}
	if t.Host == "" {
		host, _, err := net.SplitHostPort(address)
		if err != nil {
			return nil, fmt.Errorf("address %q: %w", address, err)
		}
		t.Host = host
	}
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	raw, err := wait.DialWith(ctx, dialer, t.Network, address)
	if err != nil {
		return nil, err
	}
	c := &conn{Conn: raw, registry: i.env.Registry, budget: handshakeBytes, identity: i, encrypted: true}
	secured, err := i.secure(ctx, c, t)
	if err != nil {
		c.Close()
		return nil, fmt.Errorf("TLS handshake with %s failed: %w", address, err)
	}
	return secured, nil
}

// secure performs the handshake for an outgoing connection.
func (i *Identity) secure(ctx context.Context, c *conn, t Target) (net.Conn, error) {
	var p *verifiedPeer
	config := clientConfig(i.env.Now, i.settings, i.fresh(), func(cs tls.ConnectionState) error {
		var err error
		p, err = i.verifyServer(cs, t)
		return err
	})
	config.ServerName, config.NextProtos = t.Host, t.Protocols
	secured := tls.Client(c, config)
	if err := secured.HandshakeContext(ctx); err != nil {
		return nil, err
	}
	c.budget = -1
	c.live = Live{Side: i.config.Side, Outbound: true, Remote: c.RemoteAddr()}
	if p == nil { // auto-tls: encrypted but not authenticated, as reported by Weaknesses
		if i.config.Side == PeerSide {
			c.live.Principal = unauthenticatedPeer()
		}
		i.env.Registry.add(c)
		return secured, nil
	}
	c.chain, c.cluster, c.late = p.chain, p.cluster, p.late
	c.live.Certificates, c.live.Member, c.live.Expired = p.names, p.member, p.expired
	if i.config.Side == PeerSide {
		c.live.Principal = policy.NewMember(p.chain[0].Subject.CommonName, p.names[0])
	}
	i.env.Registry.add(c)
	if err := i.current.Load().checkStillValid(c); err != nil {
		return nil, err
	}
	return secured, i.revoked(p)
}

// verifyServer implements VerifyConnection for outgoing connections. With auto-tls and no CA, it
// accepts any server.
func (i *Identity) verifyServer(cs tls.ConnectionState, t Target) (*verifiedPeer, error) {
	if i.config.selfSigned() && i.config.TrustedCAFile == "" {
		return nil, nil
	}
	if len(cs.PeerCertificates) == 0 {
		return nil, errNotAllowed
	}
	p, err := i.current.Load().verify(cs.PeerCertificates, i.env.Now(), x509.ExtKeyUsageServerAuth)
	if err != nil {
		return nil, err
	}
	leaf := p.chain[0]
	if err := i.config.checkStrength(p.chain); err != nil {
		return nil, err
	}
	if t.Member != 0 && i.config.Issued != nil {
		if p.member != t.Member {
			return nil, &refusal{err: errWrongMember, reason: fmt.Sprintf("it names member %016x instead of %016x", p.member, t.Member), cert: leaf}
		}
		return p, nil
	}
	host := cmp.Or(i.config.ServerName, t.Host)
	if host == "" {
		return nil, fmt.Errorf("%w: no host to verify", ErrConfig)
	}
	if i.config.AnyServer {
		return p, i.config.allowed(leaf)
	}
	if err := leaf.VerifyHostname(host); err != nil {
		return nil, &refusal{err: fmt.Errorf("tls: failed to verify certificate: %w", err), reason: "the certificate is for another host", cert: leaf}
	}
	return p, i.config.allowed(leaf)
}
