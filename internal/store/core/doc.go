// Package core is the single entry point to the replicated state machine. Every request of every
// protocol passes through it, together with the caller's principal.
//
// The package checks permissions early, queues and limits proposals, waits for their results, and
// serves linearizable, serializable and blocking reads. It dispatches events to package watch,
// tracks the expiry of leases and sessions on the leader, and verifies passwords and tokens. If an
// encryption configuration is declared, it encrypts values before they are proposed and decrypts
// them after they are read. It also changes the membership, enforces the quota and writes the audit
// log.
//
// Protocol translation belongs to the API packages, consensus to package replica, and event
// delivery to package watch. Package state defines the meaning of each command and evaluates it in
// log order; the early checks here only keep requests that would fail out of the Raft log. This
// package opens no files or sockets and has no key schema of its own: it reads through packages
// state and mvcc.
//
// # Parts
//
// [Core] is divided into parts. Each part is an exported type and a named field of Core: [Leases],
// [Sessions], [Users], [Logins], [Access], [Membership], [AgentTLS], [Levels], [Lookups],
// [Alarms], [Janitor], [Checksums], [Encryption], [Copies], [Holders], [Pins] and [Prefixes]. The parts are not
// embedded, so callers name the part that they use, as in c.Leases.LeaseGrant. Core drives the parts with the
// current time (Tick) and the effects of applied entries (Apply), and implements the operations
// that involve several parts.
//
// Each part holds its own state and embeds base, which reads the state machine, proposes to the
// Raft log, checks permissions and writes the audit log. base does not depend on any part. The
// parts do not depend on each other, except that the watch hubs use Logins to identify a watcher,
// Holders asks Leases and Sessions whether an ID exists,
// Lookups waits on the hubs, and Access shares the limit of blocking reads with Lookups.
//
// # Invariants
//
//   - A request that may have reached a Raft log is proposed again only in a copy of its batch,
//     which is applied once, or after the state machine has rejected the request.
//   - A read is authorized against the auth revision that is current when the read finishes.
//   - A read that waits for its turn holds no generation, and is authorized after the wait.
//   - A blocked lookup is woken by every change to its result and by no other write. It does not
//     hold a storage snapshot while it waits.
//   - A renewal waits for the applier only if an unapplied entry may make it fail, or to confirm a
//     refusal. No renewal succeeds after any member has acknowledged the end of its lease or session.
//   - Core starts goroutines only for calls that several callers share. All other work runs on the
//     goroutines of its callers, the applier (Apply) and the clock loop (Tick).
//   - No data structure grows with the number of keys. Leases, sessions, watchers, blocked lookups
//     and tokens are counted and limited by the parts that own them.
//
// # Lock order
//
// proposals.mu, readRounds.mu, expiryClock.mu, Lookups.mu, flights.mu, tokenStore.mu, passwords.mu,
// pilot.mu, forwarder.mu, meters.mu and leadership.mu are leaf locks, except that storage may be read while
// they are held (for example, a page of leases or sessions under expiryClock.mu). The locks of
// package watch are acquired before them, because a stream checks permissions under its own lock.
// The applier holds each lock only briefly, and no lock is held during a call to Log or Peers. The
// exception is backlog.turn, which only renewals take.
//
// A generation (a state machine and its readers) uses a reference count instead of a lock. Install
// waits for the readers, so a caller must not wait for the Raft log while it holds a generation.
package core
