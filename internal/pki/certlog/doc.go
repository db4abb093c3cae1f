// Package certlog implements the append-only log of issued certificates: an RFC 6962 Merkle tree
// with signed checkpoints.
//
// It appends certificate records in commit order, signs checkpoints, generates proofs, and verifies
// checkpoints and proofs for clients. Issuance and authorization belong to package authority, and
// HTTP handling to package adminapi.
//
// Issuance is independent of the log and never waits for it, because the log is built from the
// revision history of the records. A member releases a checkpoint only after it has been committed
// together with its entries, so members never publish two different trees of the same size. Entry
// rows are written only once. Verification depends only on its arguments.
//
// The package uses no locks. If two callers append concurrently, one caller detects that the head
// has changed and writes nothing.
//
// The rows and messages are described in docs/formats/certificate-log.md.
package certlog
