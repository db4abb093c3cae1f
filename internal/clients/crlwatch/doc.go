// Package crlwatch tracks certificate revocations from a host outside the cluster, for programs
// that authenticate clients by certificate.
//
// A Follower polls signed CRLs from the members' public ports. A Follower reports whether a
// certificate is revoked, and notifies the caller when a CRL changes or the cluster has been
// unreachable for too long. CRLs are public, so the host needs no permissions or client
// certificate. The caller verifies certificate chains, provides the HTTP client, and closes
// connections that use revoked certificates.
//
// The package fails closed: it accepts a certificate only if the issuer's CRL is known and was
// confirmed within Options.Limit. A CRL must be signed by its issuer, and an older CRL never
// replaces a newer CRL.
//
// Follower.mu is the only lock. Callbacks are never invoked while Follower.mu is held.
package crlwatch
