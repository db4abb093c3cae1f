package authn

import (
	"context"
	"crypto/tls"
	"net"
)

// ProbeClusterID starts a TLS handshake on raw and abandons it before anything is authenticated. It reports
// whether the server responded at all, and returns the IDs in the server's certificate, or 0.
// The IDs are not verified, so they must never grant access.
func ProbeClusterID(ctx context.Context, raw net.Conn, host string) (cluster, member uint64, responded bool) {
	config := clientConfig(nil, settings{min: tls.VersionTLS12}, &material{}, func(cs tls.ConnectionState) error {
		if len(cs.PeerCertificates) > 0 {
			cluster, member, _ = memberOf(cs.PeerCertificates[0])
		}
		return errNotAllowed
	})
	config.ServerName, config.NextProtos = host, []string{PeerProtocol}
	c := &conn{Conn: raw, budget: handshakeBytes}
	defer context.AfterFunc(ctx, func() { _ = raw.Close() })()
	_ = tls.Client(c, config).Handshake() // always fails
	return cluster, member, c.budget < handshakeBytes
}
