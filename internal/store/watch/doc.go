// Package watch delivers the changes to a space. A stream delivers events and can start at a past
// revision. A subscription only wakes its caller, which then reads the space itself.
//
// The package finds the watches and subscriptions for each change, shares each event and its
// encodings among all its watchers, and keeps a bounded queue per stream. It reads the events that
// a slow or historical watch has missed from the space, in small steps that watches of the same
// keys share.
//
// Protocol translation belongs to the API packages, and storage to package mvcc. Package core
// checks permissions and decrypts values through the hub's Source.
//
// # Invariants
//
//   - Events are published before watchers are looked up, so a watch misses nothing between its
//     start and its first event.
//   - For each watch, all events of a revision are sent in one message. Events are delivered in
//     order, exactly once and without gaps.
//   - A message that combines several revisions is small, including previous versions. A client can
//     resume after the revision of any message.
//   - The applier never waits for a reader. A stream that is not read falls behind and catches up
//     from the space later.
//   - A watch that waits for a turn or for memory does not delay the live events of its stream.
//   - After a permission change, a stream delivers nothing until its watches have been
//     reauthorized.
//   - This package starts no goroutines. The applier calls Dispatch, the clock loop calls Tick, and
//     Recv reads on behalf of lagging watches.
//
// # Lock order
//
// Stream.mu is acquired before a hub's shard or spans lock. Hub.mu, segments.mu and Event.mu are
// leaf locks, except that a version may be read from storage under Event.mu. The applier holds each lock
// only briefly.
package watch
