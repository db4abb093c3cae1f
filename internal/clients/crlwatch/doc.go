// Package crlwatch follows the revocations of authorities from a host outside the cluster, for programs that let clients in by certificates.
//
// Job: read the signed revocation lists at the members' public ports, say of a certificate whether it is revoked, and tell when a list has
// changed or nothing was heard for too long. The lists are public, so the host needs neither a right nor a certificate in the cluster. Not its
// job: verifying chains (authn, or the program itself), requests and connections (adminapi), cutting connections (who follows).
//
// Invariants: the zero answer is a refusal: a certificate passes only while the list of its issuer is known and was confirmed within the limit. A
// list counts only if its issuer has signed it, and an older one never replaces a newer one.
//
// Lock order: Follower.mu only, and no hook is called under it.
package crlwatch
