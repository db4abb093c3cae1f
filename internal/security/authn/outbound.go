package authn

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"

	"holdfast.dev/holdfast/internal/security/certs"
)

// Outbound configures TLS for a client with its own dialer that connects to servers outside this cluster.
type Outbound struct {
	CertFile, KeyFile string // PEM; both or none
	CAFile            string // PEM bundle; empty: the system's
	SkipVerify        bool   // accept every server; the caller logs that
	CAs               []byte // a PEM bundle in place of CAFile
}

// OutboundConfig returns the TLS configuration of such a client. It uses Go's own verification.
func OutboundConfig(o Outbound, env Env) (*tls.Config, error) {
	config := foreignConfig(env.Now, o.SkipVerify)
	if o.CertFile != "" || o.KeyFile != "" {
		pair, err := loadPair(o.CertFile, o.KeyFile)
		if err != nil {
			return nil, err
		}
		config.Certificates = []tls.Certificate{pair}
	}
	var certificates []*x509.Certificate
	var err error
	switch {
	case o.CAFile != "":
		certificates, err = readCAs(o.CAFile)
	case o.CAs != nil:
		certificates, err = certs.ParseCertificates(o.CAs)
	default:
		return config, nil
	}
	if err != nil {
		return nil, err
	}
	config.RootCAs = poolOf(certificates)
	return config, nil
}

// SecureForeign does the TLS handshake as a client on a connection to a server outside this cluster. The server's certificate must be for
// t.Host, unless o.SkipVerify is set. After an error the caller has to close the connection.
func SecureForeign(ctx context.Context, c net.Conn, o Outbound, t Target, env Env) (net.Conn, error) {
	config, err := OutboundConfig(o, env)
	if err != nil {
		return nil, err
	}
	config.ServerName, config.NextProtos = t.Host, t.Protocols
	secured := tls.Client(c, config)
	if err := secured.HandshakeContext(ctx); err != nil {
		return nil, err
	}
	return secured, nil
}

// Shown returns the certificate that a server has shown on a connection of SecureForeign, and the protocol (ALPN) that it has chosen. If SkipVerify
// was set, nobody has verified the certificate.
func Shown(c net.Conn) (leaf *x509.Certificate, protocol string) {
	secured, ok := c.(*tls.Conn)
	if !ok {
		return nil, ""
	}
	state := secured.ConnectionState()
	if len(state.PeerCertificates) == 0 {
		return nil, ""
	}
	return state.PeerCertificates[0], state.NegotiatedProtocol
}
