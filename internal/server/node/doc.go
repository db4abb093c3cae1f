// Package node is one running member: it opens the parts in order, connects them, runs them, and closes them in reverse. The binary, Consul
// agents and the tests of whole clusters all start members with it.
//
// Job: the order of opening (configuration, data directory, key, keyring, log, state, core, identities, listeners), members whose state comes
// from elsewhere (import, restore), additional services (discovery, CFSSL), declaring the encryption configuration, the clock loop, the
// graceful stop.
// Not its job: what an empty data directory becomes (bootstrap), deciding about data (core, state), consensus (replica), protocols (edges),
// the contents of certificates (ca).
//
// Node is the list of the parts and of the steps that open them (node.go), run them (run.go) and close them (stop.go). Each part is a type of
// its own, gets what it needs from the step that makes it, and does not know Node.
//
// Invariants: no new member is ever created in a directory that contains data. Everything that was opened is closed, in reverse order, also
// if a later step fails. A fault of the disk stops the member; nothing is retried. A weakening is logged at start and shown by status.
//
// Lock order: lifetime.mu is a leaf.
//
// The sealed files in DATA-DIR/pki are listed in docs/formats/pki.md.
package node
