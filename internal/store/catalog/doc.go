// Package catalog is the deterministic heart of service discovery: Consul's key-value pairs with their locks, nodes,
// services, checks and sessions, as batches of operations over two spaces of mvcc.
//
// Job: applying operations (Apply), answering queries (Look), the rows on which an answer depends (Watched), and the encoding of
// operations, queries and answers in the log and between agents. Not its job: rights, the clock of sessions, health checks, filters,
// HTTP, DNS, gossip.
//
// Invariants:
//
//   - The same batches in the same order give the same rows, indexes and outcomes on every member. The time is part of the
//     batch, and nothing is random.
//   - A batch is done whole or not at all, and takes at most one revision in each of the two spaces. A batch that fails or
//     changes nothing leaves no trace. Apply is total: it answers every batch that decodes.
//   - Writing what already exists changes nothing: no index moves and no blocking query wakes up.
//   - Every row that is part of an answer has a topic row that changes with it. So the newest revision in Watched(q) is the
//     answer's index, and a reader that waits for a change there misses none.
//   - A lock's pair names a session that exists; a session names a node that exists and checks that exist and are not
//     critical.
//
// Lock order: none. Apply has one caller at a time; Look works on the reader it is given.
//
// Key schema: docs/formats/catalog.md.
package catalog
