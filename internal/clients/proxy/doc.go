// Package proxy is a mutual-TLS front for a service that has none: a unix socket, or a port on loopback.
//
// Job: pass the bytes of a connection that authn has let in, in both directions, whatever protocol they are; end it when its certificate is revoked or
// has expired, or when nobody knows for too long whether it is; say why clients are refused then. Not its job: handshakes and files (authn), what is
// revoked (revoked), flags (cmd).
//
// Invariants: a connection is in the registry before its certificate is checked the last time, so a revocation at the same time is noticed by one of
// the two. The service never gets a byte of a client that was refused.
//
// Lock order: none.
package proxy
