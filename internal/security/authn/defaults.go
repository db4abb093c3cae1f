package authn

import (
	"crypto/tls"
	"time"
)

// This file holds every tls.Config of Holdfast. Fields that are not set have Go's default on purpose: key exchange with X25519MLKEM768
// if the client supports it, and Go's order of cipher suites.

const (
	// PeerProtocol is the ALPN name of Holdfast's peer transport.
	PeerProtocol = "holdfast-peer/1"
	// AgentProtocol is the ALPN name of the RPC of agents without state (package agentapi).
	AgentProtocol = "holdfast-agent/1"

	protocolH2   = "h2"
	protocolHTTP = "http/1.1"

	handshakeLimit = 10 * time.Second
	// handshakeBytes bounds the bytes that the other end may send in one handshake. A post-quantum ClientHello has about 2 KB, a chain of four RSA
	// certificates about 8 KB.
	handshakeBytes = 96 << 10
	// Bounds that are checked before a chain is verified: the verification of crafted chains takes quadratic time (golang/go#78282).
	maxChainCertificates = 8
	// maxPublicCertificates is for servers that also show the roots and issuers before the present ones.
	maxPublicCertificates = 12
	maxChainBytes         = 64 << 10
	maxChainNames         = 1024 // subject alternative names and name constraints, summed over the chain
)

// serverConfig builds the configuration of one accepted connection.
func serverConfig(now func() time.Time, s settings, m *material, protocols []string) *tls.Config {
	auth := tls.NoClientCert
	if s.demandCert {
		auth = tls.RequireAnyClientCert // verified in VerifyConnection
	}
	return &tls.Config{
		Time:                   now,
		MinVersion:             s.min,
		MaxVersion:             s.max,
		CipherSuites:           s.suites,
		Certificates:           m.server,
		ClientAuth:             auth,
		ClientCAs:              m.anchors, // only to tell the client which issuers are accepted
		NextProtos:             protocols,
		SessionTicketsDisabled: true,
	}
}

// clientConfig builds the configuration of one outgoing connection. verify, as VerifyConnection, replaces Go's own verification, which
// would run before the size of the chain was checked, and would not see reloaded files.
func clientConfig(now func() time.Time, s settings, m *material, verify func(tls.ConnectionState) error) *tls.Config {
	c := &tls.Config{
		Time:                   now,
		MinVersion:             s.min,
		MaxVersion:             s.max,
		CipherSuites:           s.suites,
		Certificates:           m.client,
		InsecureSkipVerify:     true,
		VerifyConnection:       verify,
		SessionTicketsDisabled: true,
	}
	if m.issued != nil && len(m.client) > 0 {
		// Also to a member that does not list its issuer any more: this one's key may be known there.
		c.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &m.client[0], nil }
	}
	return c
}

// helloConfig returns a configuration that calls choose with the ClientHello. choose builds the connection's configuration with
// serverConfig.
func helloConfig(now func() time.Time, choose func(*tls.ClientHelloInfo) (*tls.Config, error)) *tls.Config {
	return &tls.Config{Time: now, MinVersion: tls.VersionTLS12, GetConfigForClient: choose, SessionTicketsDisabled: true}
}

// foreignConfig returns the base of a configuration for servers outside the cluster. The caller sets the server's name, and Go's own
// verification is used. skip switches it off.
func foreignConfig(now func() time.Time, skip bool) *tls.Config {
	return &tls.Config{Time: now, MinVersion: tls.VersionTLS12, InsecureSkipVerify: skip, SessionTicketsDisabled: true}
}
