// Package watch delivers the changes of a space: as streams of events, which can begin at an old revision, or as subscriptions,
// which only wake a caller that then reads the space itself.
//
// Job: find the watches and subscriptions for each change, share one event and its encodings among all its watchers, keep a bounded
// queue for each stream, and read the events that a slow or late watch has missed, from the newest ones in memory or from the space.
//
// Not its job: protocols (edges translate), checking rights and decrypting values (core does, as the hub's Source), the space itself
// (mvcc).
//
// Invariants:
//   - Events are published before watchers are looked up, so a watch misses nothing between its start and its first event.
//   - All events of one revision of one watch leave in one message, in order, each once, without a gap.
//   - A message with several revisions is small, replaced versions included. A client can resume after the revision of any message.
//   - The applier never waits for a reader: a stream that is not read falls behind, and reads from the space later.
//   - After a change of rights nothing is received before the watches of the stream have been authorized again.
//   - This package starts no goroutine: the applier calls Dispatch, the clock calls Tick, and Recv reads for lagging watches.
//
// Lock order: Stream.mu, then a shard or the spans of a hub. Hub.mu, recent.mu and Event.mu are leaves, except that a version may be read from
// storage under Event.mu. The applier holds each of them only for a short time.
package watch
