// Package mvcc implements revisioned keyspaces on top of ordered storage.
//
// It provides the semantics of etcd's store (revisions, versions, history, compaction, leases with
// their attached keys, and exact counts) for several spaces that share one engine, using data
// structures that live entirely on disk. Authorization, lease expiry, the Raft log, and event
// delivery to watchers are handled by other packages.
//
// # Invariants
//
//   - A space is modified by one Writer at a time. Its changes become visible after Engine.Apply
//     followed by Publish. The same calls in the same order produce the same results, events, sizes
//     and hashes on every member.
//   - Two kinds of rows are local to a member. Sweep removes the rows that a compaction has made
//     unreachable at the member's own pace, and the nodes of the counted index depend on how calls
//     were batched. No read, size, event or hash depends on either, and a Receiver rebuilds both.
//   - While a Space is open, the latest version of a key changes only through Publish. The cache in
//     newest.go relies on this.
//   - A reader uses a single iterator or a single cache entry, so it sees one consistent state. It
//     skips versions above the published revision. A state from which Sweep has removed rows always
//     includes the compaction that made those rows unreachable.
//   - Memory use does not grow with the number of keys, and opening a space reads one row. A batch
//     needs memory for each key that it changes; packed.go keeps that small for large deletions.
//   - Every revision has at least one row in the revision log until it is compacted, so the log has
//     no gaps.
//
// # Sizes
//
// Bytes is the logical size: the size of all readable versions, including historical versions, plus
// their share of the log and the index. Because the revision log keeps a running sum, the size
// drops at the moment of a compaction and not when Sweep removes the rows. There is no internal
// free space to reclaim, so BytesInUse returns the same number.
//
// # Key schema
//
// Each key begins with the SpaceID and a table byte. Numbers are big-endian, "uv" is an unsigned
// varint, and "esc(key)" is the key with 00 replaced by 00 ff and terminated by 00 01. The values
// are described in docs/formats/mvcc.md.
//
//	d  esc(key) ^revision(8) ^sub(4)     one version of key, newest first; the key of a large version
//	                                     continues with its metadata (see version.go)
//	l  revision(8) sub(4)                a change and the version that it replaced
//	k  key                               key currently exists
//	n  level(1) 00 upper | level(1) 01   counted index over k: the number of keys from the previous
//	                                     row's bound up to upper; 01 means no upper bound
//	x  revision(8) sub(4)                a key was created or deleted
//	e  lease id(8)                       a lease
//	a  lease id(8) key                   key is attached to the lease
//	m  r | s                             the space's meta row (r); this member's Sweep progress (s)
//
// # Lock order
//
// Space.sweepMu is held for a whole Sweep call, and no other lock is taken under it. newestCache.mu
// is a leaf lock. All other shared state uses atomics.
package mvcc
