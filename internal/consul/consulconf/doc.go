// Package consulconf reads the configuration of `holdfast consul agent`: Consul's own keys and flags.
//
// Job: the strict table of keys, which says what is obeyed, what has no effect, and what is refused and why; merging files and directories in
// order, and flags after them; definitions of services and checks; the resulting config.Config.
// Not its job: opening anything, the meaning of a service or check (agent), the HTTP API's own decoding (consulapi).
//
// Invariants: a key that is not in the table is an error that names it. A key in the table is obeyed, or causes a warning or an error at the
// start. Keys that restrict rights are never ignored. Messages never contain secrets (encrypt, tokens).
package consulconf
