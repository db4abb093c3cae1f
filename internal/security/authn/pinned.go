package authn

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
)

// The errors of a server that is not of the expected cluster.
var (
	errNoRoot    = errors.New("the server does not show the root of its certificate")
	errOtherRoot = errors.New("the server is of another cluster, or its cluster has a new root since")
)

// DialPinned connects to a server of which only the root certificate is known, as a joining member does. The last certificate that the
// server presents must be a root for which pins returns true (root is its DER encoding), or links must lead from an issuer of members below such a
// root to the present one. The chain is verified for the host of address. The connection is not in a registry, because it is used for one exchange only.
func DialPinned(ctx context.Context, env Env, address string, pins func(root []byte) bool) (net.Conn, error) {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return nil, fmt.Errorf("address %q: %w", address, err)
	}
	ctx, cancel := context.WithTimeout(ctx, handshakeLimit)
	defer cancel()
	var d net.Dialer
	raw, err := d.DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	config := clientConfig(env.Now, settings{min: tls.VersionTLS13}, &material{}, func(cs tls.ConnectionState) error {
		return verifyPinned(cs.PeerCertificates, host, env, pins)
	})
	config.ServerName, config.NextProtos = host, []string{protocolHTTP}
	bounded := &conn{Conn: raw, registry: NewRegistry(), budget: handshakeBytes}
	c := tls.Client(bounded, config)
	if err := c.HandshakeContext(ctx); err != nil {
		raw.Close()
		return nil, fmt.Errorf("TLS to %s: %w", address, err)
	}
	bounded.budget = -1
	return c, nil
}

// followsLinks reports whether a hello is that of DialPinned, in this or an earlier release. Such a
// client finds the current root through the links, and may no longer accept the previous root.
// General-purpose clients also offer TLS 1.2, HTTP/2, or more cipher suites.
func followsLinks(hello *tls.ClientHelloInfo) bool {
	return slices.Equal(hello.SupportedVersions, []uint16{tls.VersionTLS13}) && slices.Equal(hello.SupportedProtos, []string{protocolHTTP}) && len(hello.CipherSuites) <= 3
}

// verifyPinned verifies the chain that a server presented to DialPinned.
func verifyPinned(presented []*x509.Certificate, host string, env Env, pins func(root []byte) bool) error {
	if len(presented) < 2 {
		return errNoRoot
	}
	if err := measureUpTo(presented, maxPublicCertificates); err != nil {
		return err
	}
	root := presented[len(presented)-1]
	if !pins(root.Raw) {
		if root = replaced(presented, pins); root == nil {
			return errOtherRoot
		}
	}
	opts := x509.VerifyOptions{
		Roots: x509.NewCertPool(), Intermediates: x509.NewCertPool(), CurrentTime: env.Now(), DNSName: host,
		KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
	opts.Roots.AddCert(root)
	for _, c := range presented[1:] {
		opts.Intermediates.AddCert(c)
	}
	if _, err := presented[0].Verify(opts); err != nil {
		return fmt.Errorf("tls: failed to verify certificate: %w", err)
	}
	return nil
}

// replaced returns the certificate of the present issuer of members, if the cluster's authority has been replaced since a root was pinned.
func replaced(presented []*x509.Certificate, pins func(root []byte) bool) *x509.Certificate {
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
