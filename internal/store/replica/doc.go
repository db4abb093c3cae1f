// Package replica implements one member of the Raft group: the encrypted log, elections,
// replication, membership changes, snapshot transfer, linearizable reads, and the connections
// between members. It is the only package that imports go.etcd.io/raft.
//
// The package delivers the same entries in the same order to every member's Machine, never loses an
// entry that a Machine has seen, and carries requests between members. It does not interpret
// entries (see Machine) or check permissions (see package core). TLS and certificates are handled
// by package authn: connections come from Options.Dial and Options.Listener and are verified by
// Options.Identify. Time comes from Options.Clock.
//
// # Usage
//
// Packages core and node use it as follows:
//
//	store, err := replica.Create(so, boot, build) // first start: build(dir) writes and flushes the initial state at index 1 (0 when joining)
//	store, err := replica.Open(so)                // later starts: rejects a directory that was rolled back or tampered with
//	engine := storage.Open(… store.StateDir() …)  // node opens the state directory that the marker points to
//	r, err := replica.New(store, replica.Options{…}) // Machine, Source, Stamp, Dial, Listener, Identify, callbacks
//	r.Handle("method", h)                         // before Run
//	err = r.Run(ctx)                              // until ctx is done, Stop is called, the member is removed (ErrRemoved) or a fatal error occurs
//
// ReadLog reads a member's log for inspection. Store.Force turns a stopped member into a
// single-member cluster.
//
// The following methods may be called from any goroutine, even before Run:
//
//	Wake()                                   // signals that Source has new proposals; never blocks
//	ReadIndex(ctx) (index, error)            // returns once a quorum has confirmed the index and the machine has applied it
//	Confirm(ctx) error                       // like ReadIndex, but does not wait for the machine; see Backlog
//	ProposeConf(ctx, Change) error           // forwards to the leader and waits until applied; returns the Machine's error if rejected
//	TransferLeader(ctx, to) error            // asks the leader to transfer and waits until to is the leader
//	Call(ctx, member, method, payload) ([]byte, error) // returns the handler's fault unchanged
//	Status() Status                          // cheap; never blocks
//	Stop(ctx) error                          // transfers leadership, then stops; Run returns nil
//
// Simulations use a Stepper instead of Run. It runs the same loop, appender and applier one step at
// a time, and leaves the delivery of messages to the simulation.
//
// A proposal is a batch that Source.Next returns when the log has capacity (group commit). The
// leader timestamps a batch (Options.Stamp) and appends it; a follower forwards it to the leader,
// which does the same. If a batch was dropped or its outcome is unknown, it is returned through
// Source.Lost, and Source decides whether to propose it again.
//
// # Invariants
//
//   - A message that promises durability is never sent before the fdatasync it depends on. A failed
//     write or fsync is fatal: the member stops immediately and does not retry (see
//     docs/formats/raft-log.md).
//   - Apply sees every index exactly once, in order, and sees only entries that are committed and
//     durable on this member.
//   - The log is trimmed only below the index that the Machine reports as durable.
//   - A message is accepted only if its sender is the member that the connection was authenticated
//     as.
//   - A state directory becomes valid with a single write, that of the encrypted marker file
//     CURRENT.
//
// # Concurrency
//
// The loop goroutine owns Member and raft. The appender owns log writes and snapshot installation.
// The applier is the only caller of Machine.Apply. Each peer has one goroutine that dials and reads
// and one that writes; each accepted connection has two, and each call being served has one. There
// is at most one snapshot sender per peer and at most one snapshot receiver. Run waits for all of
// these goroutines.
//
// A lightly loaded sole voter appends and applies on the loop itself, which saves two wakeups per
// write. Both workers are idle at that point, so Machine.Apply still has one caller at a time.
//
// The lock order is transport.mu, then link.mu. Replica.mu, Replica.randMu, raftLog.mu, holds.mu,
// staging.mu, mailbox.mu and queue.mu are leaf locks. None of these locks is held during a call to
// Machine, Source, a callback or a Handler, or during file or network I/O.
//
// # Files
//
// The data directory contains CURRENT (the marker), log/ (the segments) and state-N/ (the Machine's
// files). The formats are described in docs/formats/raft-log.md and docs/formats/peer.md.
package replica
