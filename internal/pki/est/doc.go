// Package est implements an EST server (RFC 7030, as clarified by RFC 8951) for named CAs. Clients
// enroll with a request token or a client certificate, and renew with their current certificate.
//
// The package handles the HTTP protocol, certs-only PKCS #7 messages, CSR attributes and channel
// binding. Package authority decides which CAs serve EST and what a client may obtain, and verifies
// client certificates. Packages listeners and node own the sockets and their limits.
//
// The server is stateless, so a client may use a different member for each request.
package est
