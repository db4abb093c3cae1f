// Package turns makes expensive work take turns, so that it cannot occupy Go's scheduler. Without it,
// every large read is a runnable goroutine, and the Raft loop waits behind thousands of them.
//
// A [Work] stands for one request. It begins without a turn and counts what it reads, so a read that
// turns out to be small never waits. A read that exceeds [Small] continues if a turn is free.
// Otherwise it is abandoned, waits with no iterator, lock or result, and starts again. A turn is
// never revoked, and its holder must give it up before it waits for the network, for a quorum or
// for memory.
//
// The rules of a [Queue], in order of precedence, are:
//   - One turn runs for each processor. A turn that has lasted for 100 ms no longer counts toward
//     that number, so a long scan does not block the queue. Such turns are limited for each
//     connection, host and client, and each of these limits leaves room for another caller.
//   - Work that has paused goes first in three of four turns, because it holds memory.
//   - The queue chooses a client, then one of its hosts, a connection, and a request. At each
//     level, newcomers get three of four turns. Regulars, which have had a turn recently, share
//     the rest by the time that they have used.
//   - Newcomers are served in the order of arrival, unless callers are giving up; see [Order].
//   - Work in steps, such as a watch that catches up, does not have to wait for the longer turns of
//     its own connection. One step at a time runs beside such a turn, and the steps of a connection
//     share that time equally.
//
// Queue.mu is a leaf lock.
package turns
