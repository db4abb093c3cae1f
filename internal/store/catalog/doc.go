// Package catalog implements the deterministic core of service discovery: Consul's KV entries and
// their locks, nodes, services, checks and sessions. It applies batches of operations to two mvcc
// spaces.
//
// The package applies operations (Apply), answers queries (Read), identifies the rows that an
// answer depends on (Watched), and encodes operations, queries and answers for the Raft log and for
// agent RPC. Permissions, session expiry, running health checks, filters, HTTP, DNS and gossip
// belong to other packages.
//
// # Invariants
//
//   - The same batches in the same order produce the same rows, indexes and outcomes on every
//     member. The time is part of the batch, and nothing is random.
//   - A batch is atomic and creates at most one revision in each of the two spaces. A batch that
//     fails or changes nothing leaves no trace. Apply returns an outcome for every batch that can
//     be decoded.
//   - Writing an unchanged value is a no-op: no index advances and no blocking query wakes up.
//   - Every row that is part of an answer has a topic row that changes with it. The latest revision
//     in Watched(q) is therefore the answer's index, and a reader that waits on those keys misses
//     no change.
//   - A locked KV entry refers to an existing session. A session refers to an existing node and to
//     existing checks that are not critical.
//
// The package has no locks. Apply must not be called concurrently with itself, and Read uses only
// the reader that it is given. The key schema is described in docs/formats/catalog.md.
package catalog
