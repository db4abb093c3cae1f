// Package core is the only way to the replicated machine: every call of every protocol goes through it, and carries the caller's
// principal.
//
// Job: check rights early, bound and queue proposals, wait for their outcome, serve linearizable and serializable
// reads, let lookups wait for a change, hand events to the hubs of package watch, keep the leader's clocks of leases and
// sessions, verify passwords and tokens, encrypt values before the log and open them after a read where an encryption
// configuration says so, change the membership, watch the quota, and write the audit record of all that.
//
// Not its job: protocols (edge packages translate), consensus (replica), delivering events to watchers (watch), the meaning of a
// command (state decides in log order; core's early checks only keep useless commands out of the log), files and sockets.
//
// Parts: each of these jobs has a type of its own, in the file of its name: leases, sessions, lookups, users, logins, membership, levels,
// alarms, janitor, checksums and others. A part holds its own state and is built on base, which reads the machine, proposes to the log,
// checks rights and writes the audit record. base knows no part, and a part knows no other one, except that the hubs ask logins who a
// watcher is, and lookups wait at the hubs. Core embeds them all: their exported methods are its own. It hands them the time (Tick) and
// what the log has changed (Apply), and answers what needs several of them.
//
// Invariants:
//   - A request that may have reached a log is never proposed again, unless the machine itself refused it.
//   - A read is authorized by the revision of the user store that is current when the read ends.
//   - A blocked lookup is woken by every change of its answer and by nothing else, and keeps no snapshot of the storage open.
//   - Core starts no goroutine. Its callers, the applier (Apply) and the clock (Tick) do the work.
//   - No structure grows with the number of keys. Leases, sessions, watchers, waiting lookups and tokens are counted and
//     bounded by their owners.
//
// Lock order: proposals.mu, readRounds.mu, expiryClock.mu, lookups.mu, flights.mu, tokenStore.mu, passwords.mu, pilot.mu and leadership.mu
// are leaves, except that storage may be read under them (a page of leases or sessions under expiryClock.mu). The locks of package
// watch come before them: a stream checks its rights under its own lock. The applier holds each of them only for a short time; none
// is held during a call of Log or Peers. A generation (the machine and its readers) is a reference count, not a lock: Install waits
// for its readers, so a caller must not wait for the log while it holds one.
//
// Key schema: core has none of its own; it reads rows through state and mvcc.
package core
