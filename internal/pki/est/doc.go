// Package est is the EST server (RFC 7030, with the clarifications of RFC 8951) of named authorities: devices and programs get certificates with a request
// token or a client certificate, and renew them with the certificate that they have.
//
// Job: the HTTP of EST, PKCS #7 that only carries certificates, what a client should ask for, and the binding of requests to their connection. Not its
// job: who may have what, and what serves EST (authority), sockets and their limits (listeners, node).
//
// Invariants: nothing is kept here, so a client may ask another member for each step. A certificate that a client shows is verified by the authority.
package est
