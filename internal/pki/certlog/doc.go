// Package certlog is the append-only log of issued certificates: a Merkle tree as in RFC 6962, with signed checkpoints.
//
// Job: append the records of certificates in the order of their commits, sign checkpoints, make proofs, and verify all of that for clients.
// Not its job: issuing and rights (authority), HTTP (adminapi).
//
// Invariants: nobody who issues waits for the log or knows of it: the log follows the history of the records. A
// checkpoint leaves a member only after it is committed together with its entries, so members never sign two trees of one size. Rows of
// entries are written once. Verification needs nothing but its arguments.
//
// Lock order: it has no locks. Of two that append at the same time, one finds the head changed and writes nothing.
//
// Rows and messages: docs/formats/certificate-log.md.
package certlog
