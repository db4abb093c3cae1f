// Package pkiapi serves signed objects from the cluster's CAs to relying parties, over plain HTTP
// and without authentication.
//
// It serves certificate revocation lists (CRLs), CA certificates and OCSP responses (RFC 6960, with
// the RFC 5019 profile) at URLs that can be embedded in certificates. Signing belongs to package
// authority, and sockets and their limits to packages listeners and node. Unsigned data must not be
// served here, because an attacker on the network can modify a plain HTTP response and only a
// signature makes the modification detectable.
//
// No request changes the state or needs a quorum. Once a member has applied a revocation, it never
// serves an OCSP response that was generated before the revocation. Untrusted clients cannot keep
// more than one CPU busy with signing, and cannot exhaust memory.
//
// API.mu is a leaf lock. The package stores no rows.
package pkiapi
