// Package pkiapi serves what the authorities of the cluster have signed to programs that verify certificates: over plain HTTP, to everybody.
//
// Job: revocation lists, the authorities' own certificates, and OCSP (RFC 6960, in the form of RFC 5019), each at an address that can be
// written into certificates. Not its job: signing (authority), sockets and their limits (listeners, node), anything that is not signed by
// itself: on plain HTTP anybody on the way can change an answer, and only a signature shows it.
//
// Invariants: no request changes the state, and none needs a quorum. An OCSP answer that was made before a revocation is never served after
// this member has applied the revocation. Strangers cannot keep more than one processor busy with signatures, nor fill the memory.
//
// Lock order: API.mu is a leaf. Key schema: none.
package pkiapi
