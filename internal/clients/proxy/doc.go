// Package proxy adds mutual TLS to a service that listens on a Unix socket or a loopback port.
//
// The proxy forwards authenticated connections in both directions, regardless of protocol. A
// connection is closed when the client certificate is revoked or expires, or when the revocation
// status has been unknown for too long. Rejected clients receive the reason for the rejection.
// Package authn handles TLS handshakes and certificate files, and package crlwatch tracks
// revocations.
//
// A connection is registered before the final check of its certificate, so a concurrent revocation
// is detected either by the final check or by Recheck. The service never receives data from a
// rejected client.
package proxy
