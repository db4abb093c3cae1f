package authn

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"

	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/pemfile"
)

// Outbound configures TLS for a client that uses its own dialer to connect to servers outside the
// cluster.
type Outbound struct {
	CertFile, KeyFile string // PEM; set both or neither
	CAFile            string // PEM bundle; empty means the system roots
	SkipVerify        bool   // accept any server; the caller must log this
	CAs               []byte // PEM bundle to use instead of CAFile
	Cert, Key         string // PEM text to use instead of CertFile and KeyFile
}

// OutboundConfig returns the TLS configuration for o. It uses Go's built-in verification.
func OutboundConfig(o Outbound, env Env) (*tls.Config, error) {
	config := externalConfig(env.Now, o.SkipVerify)
	if o.CertFile != "" || o.KeyFile != "" || o.Key != "" {
		pair, err := o.pair()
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

// pair loads the client certificate and its key.
func (o Outbound) pair() (tls.Certificate, error) {
	if o.Key == "" {
		return loadPair(o.CertFile, o.KeyFile)
	}
	cert := []byte(o.Cert)
	if o.Cert == "" {
		var err error
		if cert, err = userfile.ReadFile(o.CertFile, pemfile.MaxSize); err != nil {
			return tls.Certificate{}, err
		}
	}
	return pemfile.KeyPair(cert, []byte(o.Key))
}

// SecureForeign performs a client TLS handshake on a connection to an external server. The server's
// certificate must be valid for t.Host unless o.SkipVerify is set. On error, the caller must close
// the connection.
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

// ServerCertificate returns the server's certificate and the negotiated ALPN protocol for a
// connection returned by SecureForeign. If SkipVerify was set, the certificate has not been
// verified.
func ServerCertificate(c net.Conn) (leaf *x509.Certificate, protocol string) {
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
