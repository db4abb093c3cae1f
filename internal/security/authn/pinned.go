package authn

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"

	"holdfast.dev/holdfast/internal/base/wait"
)

// Errors for a server that does not belong to the expected cluster.
var (
	errNoRoot    = errors.New("the server did not present its root certificate")
	errOtherRoot = errors.New("the server is a member of another cluster, or its cluster's root has since been rotated")
)

// DialPinned connects to a server when only the cluster's root certificate is known, as is the case
// for a joining member. pins receives the DER encoding of a root and reports whether it is trusted.
//
// Either the server's chain must end in a trusted root, or link certificates (see certs.NewLink)
// must lead from a member issuer under a trusted root to the current member issuer. The chain is
// verified for the host in address. The connection is not added to a shared registry, because the
// connection is used for only one exchange.
func DialPinned(ctx context.Context, env Env, address string, pins func(root []byte) bool) (net.Conn, error) {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return nil, fmt.Errorf("address %q: %w", address, err)
	}
	c, err := dialPublic(ctx, env, address, func(cs tls.ConnectionState) error { return verifyPinned(cs.PeerCertificates, host, env, pins) })
	if err != nil {
		return nil, err
	}
	return c, nil
}

// DialUnverified connects to a public port with TLS 1.3, and accepts any certificate. The caller
// must authenticate the server with a proof that is bound to the session.
func DialUnverified(ctx context.Context, env Env, address string) (*tls.Conn, error) {
	return dialPublic(ctx, env, address, func(tls.ConnectionState) error { return nil })
}

func dialPublic(ctx context.Context, env Env, address string, verify func(tls.ConnectionState) error) (*tls.Conn, error) {
	host, _, _ := net.SplitHostPort(address) // the dialer reports an invalid address
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	raw, err := wait.Dial(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	config := clientConfig(env.Now, settings{min: tls.VersionTLS13}, &material{}, verify)
	config.ServerName, config.NextProtos = host, []string{protocolHTTP}
	bounded := &conn{Conn: raw, registry: NewRegistry(), budget: handshakeBytes}
	c := tls.Client(bounded, config)
	if err := c.HandshakeContext(ctx); err != nil {
		raw.Close()
		return nil, fmt.Errorf("TLS handshake with %s failed: %w", address, err)
	}
	bounded.budget = -1
	return c, nil
}

// followsLinks reports whether a ClientHello was sent by DialPinned, in this or an earlier release.
// DialPinned finds the current root through the link certificates and might no longer accept the
// previous root. Unlike DialPinned, general-purpose clients also offer TLS 1.2, HTTP/2, or more
// cipher suites.
func followsLinks(hello *tls.ClientHelloInfo) bool {
	return slices.Equal(hello.SupportedVersions, []uint16{tls.VersionTLS13}) && slices.Equal(hello.SupportedProtos, []string{protocolHTTP}) && len(hello.CipherSuites) <= 3
}

// verifyPinned verifies the chain that a server presented to DialPinned.
func verifyPinned(presented []*x509.Certificate, host string, env Env, pins func(root []byte) bool) error {
	if len(presented) < 2 {
		return errNoRoot
	}
	if err := checkChainSize(presented, maxPublicCertificates); err != nil {
		return err
	}
	root := presented[len(presented)-1]
	if !pins(root.Raw) {
		if root = rotatedIssuer(presented, pins); root == nil {
			return errOtherRoot
		}
	}
	opts := x509.VerifyOptions{
		Roots: x509.NewCertPool(), Intermediates: poolOf(presented[1:]), CurrentTime: env.Now(), DNSName: host,
		KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
	opts.Roots.AddCert(root)
	if _, err := presented[0].Verify(opts); err != nil {
		return fmt.Errorf("tls: failed to verify certificate: %w", err)
	}
	return nil
}

// rotatedIssuer returns the link certificate of the current member issuer if the cluster CA has
// been rotated since a root was pinned. Otherwise it returns nil.
func rotatedIssuer(presented []*x509.Certificate, pins func(root []byte) bool) *x509.Certificate {
	for _, root := range presented[1:] {
		if !pins(root.Raw) {
			continue
		}
		for _, issuer := range presented[1:] {
			if issuer.IsCA && issuer != root && issuer.CheckSignatureFrom(root) == nil {
				if link := successor(presented, issuer); link != nil {
					return link
				}
			}
		}
	}
	return nil
}
