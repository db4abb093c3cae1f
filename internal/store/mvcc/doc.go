// Package mvcc keeps revisioned keyspaces in ordered storage.
//
// Job: the semantics of etcd's store (revisions, versions, history, compaction, leases and the keys attached to them,
// exact counts) for several spaces that share one engine, in structures that live on disk only. Not its job: who may do
// what, the clock of leases, the log, delivering events to watchers.
//
// # Invariants
//
//   - A space is changed by one Writer at a time, whose changes become visible by Engine.Apply and then Publish. The same
//     calls in the same order give the same rows, results, events, sizes and hashes on every member.
//   - The exception is Sweep, which removes rows that a compaction made unreachable. Each member calls it when it has
//     time; no read, size, event or hash depends on its progress.
//   - The newest version of a key changes only through Publish while a Space is open: its cache relies on that (newest.go).
//   - A reader uses one iterator, or one entry of that cache, and so reads one state; it skips versions above the published revision. A state
//     without the rows that a Sweep removed always includes the compaction before it.
//   - Memory does not grow with the number of keys, and opening reads one row.
//   - A revision has at least one row in the revision log until it is compacted: there are no gaps.
//
// # Sizes
//
// Bytes is the logical size: the size of all readable versions, old ones included, with their share of the log and the
// index. It falls at the moment of a compaction, not when Sweep removes the rows: the revision log has a running sum. There
// is no free space inside that could be released, so BytesInUse is the same number.
//
// # Key schema
//
// A key begins with the SpaceID and a table byte. Numbers are big-endian, "uv" is an unsigned varint, "esc(key)" has
// 00 replaced by 00 ff and ends with 00 01. docs/formats/mvcc.md has the values.
//
//	d  esc(key) ^revision(8) ^sub(4)   one version of key; the newest comes first
//	l  revision(8) sub(4)              what happened, and which version it replaced
//	k  key                             key exists now
//	n  level(1) 00 upper | level(1) 01 counted index over k: how many keys lie below upper and not below the row before;
//	                                   01 stands for no upper bound
//	x  revision(8) sub(4)              key was created or deleted
//	e  lease id(8)                     lease
//	a  lease id(8) key                 key is attached to the lease
//	m  r | s                           meta row of the space; progress of this member's Sweep
//
// # Lock order
//
// Space.sweepMu is held over a whole Sweep call; nothing else is locked under it. newestCache.mu is a leaf. Everything else is atomics.
package mvcc
