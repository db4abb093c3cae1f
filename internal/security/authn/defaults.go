package authn

import (
	"crypto/tls"
	"time"
)

// This file defines every tls.Config in Holdfast. Unset fields deliberately keep Go's defaults:
// X25519MLKEM768 key exchange if the client supports it, and Go's cipher suite order.

const (
	// PeerProtocol is the ALPN name of Holdfast's peer transport.
	PeerProtocol = "holdfast-peer/1"
	// AgentProtocol is the ALPN name of the RPC used by stateless agents (package agentapi).
	AgentProtocol = "holdfast-agent/1"

	protocolH2   = "h2"
	protocolHTTP = "http/1.1"

	handshakeTimeout = 10 * time.Second
	// handshakeBytes limits how much the peer may send during a handshake. A post-quantum
	// ClientHello is about 2 KB, and a chain of four RSA certificates is about 8 KB.
	handshakeBytes = 96 << 10
	// These limits are checked before a chain is verified, because verifying a crafted chain takes
	// quadratic time (golang/go#78282).
	maxChainCertificates = 8
	// maxPublicCertificates applies to servers that also present their previous roots and issuers.
	maxPublicCertificates = 12
	maxChainBytes         = 64 << 10
	maxChainNames         = 1024 // subject alternative names and name constraints, summed over the chain
)

// serverConfig builds the configuration of one accepted connection.
func serverConfig(now func() time.Time, s settings, m *material, protocols []string) *tls.Config {
	auth := tls.NoClientCert
	if s.requireCert {
		auth = tls.RequireAnyClientCert // verified in VerifyConnection
	}
	return &tls.Config{
		Time:                   now,
		MinVersion:             s.min,
		MaxVersion:             s.max,
		CipherSuites:           s.suites,
		CurvePreferences:       s.curves,
		Certificates:           m.server,
		ClientAuth:             auth,
		ClientCAs:              m.anchors, // used only to advertise the accepted issuers to the client
		NextProtos:             protocols,
		SessionTicketsDisabled: true,
	}
}

// clientConfig builds the configuration of one outgoing connection. verify is installed as
// VerifyConnection and replaces Go's built-in verification, which would run before the chain size
// check and would ignore reloaded files.
func clientConfig(now func() time.Time, s settings, m *material, verify func(tls.ConnectionState) error) *tls.Config {
	c := &tls.Config{
		Time:                   now,
		MinVersion:             s.min,
		MaxVersion:             s.max,
		CipherSuites:           s.suites,
		CurvePreferences:       s.curves,
		Certificates:           m.client,
		InsecureSkipVerify:     true,
		VerifyConnection:       verify,
		SessionTicketsDisabled: true,
	}
	if m.issued != nil && len(m.client) > 0 {
		// Send the certificate even if the peer no longer lists its issuer, because the peer may
		// have pinned the key.
		c.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &m.client[0], nil }
	}
	return c
}

// helloConfig returns a configuration that calls choose with the ClientHello. choose builds the
// connection's configuration with serverConfig.
func helloConfig(now func() time.Time, choose func(*tls.ClientHelloInfo) (*tls.Config, error)) *tls.Config {
	return &tls.Config{Time: now, MinVersion: tls.VersionTLS12, GetConfigForClient: choose, SessionTicketsDisabled: true}
}

// externalConfig returns a base configuration for connecting to servers outside the cluster. The
// caller sets the server name. Go's built-in verification is used unless skip is true.
func externalConfig(now func() time.Time, skip bool) *tls.Config {
	return &tls.Config{Time: now, MinVersion: tls.VersionTLS12, InsecureSkipVerify: skip, SessionTicketsDisabled: true}
}
