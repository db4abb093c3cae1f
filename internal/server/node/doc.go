// Package node runs one cluster member. The package opens the member's components in order,
// connects them, runs them, and closes them in reverse order. The binary, Consul agents and
// whole-cluster tests all use it to start members.
//
// The package defines the startup order: configuration, data directory, key, keyring, Raft log,
// state, core, identities and listeners. The package also creates members from existing data
// (import and restore), runs the additional services (discovery and CFSSL), declares the encryption
// configuration, drives the clock loop and performs the graceful shutdown. Package bootstrap
// decides what to do with an empty data directory, core and state make all decisions about data,
// replica implements consensus, the API packages implement the protocols, and certs defines the
// contents of certificates.
//
// Node lists the components and the steps that open them (node.go), run them (run.go) and close
// them (stop.go). Each component is a separate type that receives its dependencies from the step
// that creates it and does not refer to Node.
//
// A new member is never created in a directory that contains data. Everything that was opened is
// closed in reverse order, even if a later step fails. A disk error stops the member and is not
// retried. Insecure settings are logged at startup and shown in the status.
//
// No other lock is acquired while lifetime.mu is held.
//
// The encrypted files in DATA-DIR/pki are listed in docs/formats/pki.md.
package node
