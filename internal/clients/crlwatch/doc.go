// Package crlwatch tracks certificate revocations from a host outside the cluster, for programs
// that authenticate clients by certificate.
//
// A Follower polls signed CRLs from the members' public ports. It reports whether a certificate is
// revoked, when a CRL changes, and when the cluster has been unreachable for too long. CRLs are
// public, so the host needs no permissions or client certificate. The caller verifies certificate
// chains, provides the HTTP client, and closes connections that use revoked certificates.
//
// The package fails closed: it accepts a certificate only if the issuer's CRL is known and was
// confirmed within Options.Limit. A CRL must be signed by its issuer, and an older CRL never
// replaces a newer one.
//
// Follower.mu is the only lock. Callbacks are never invoked while it is held.
package crlwatch
