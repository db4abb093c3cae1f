package keys

import (
	"context"
	"strings"

	"holdfast.dev/holdfast/internal/base/fault"
)

// store reads and writes one keyspace with the user's permissions.
type store interface {
	// list returns the names of the keys and folders directly below a prefix.
	list(ctx context.Context, s span) (listing, error)
	// scan returns the keys below a prefix at any depth. It may stop early after batchBytes.
	scan(ctx context.Context, s span) (batch, error)
	// get reads a key at a revision, or at the latest revision if at is 0.
	get(ctx context.Context, key string, at int64) (entry, error)
	// swap applies w, or returns false if the key's last change is not w.expected.
	swap(ctx context.Context, w write) (bool, error)
	// changes waits for changes after a cursor. With an empty cursor, it returns the first cursor.
	changes(ctx context.Context, prefix, cursor string) (feed, error)
}

const (
	pageRows   = 100
	batchBytes = 4 << 20
)

var errCompacted = fault.New(fault.NotFound, "this revision has been compacted").
	WithHint("compaction discards old versions of keys; only a backup from that time still contains them")

// span selects up to limit keys that have a prefix and are not below from.
type span struct {
	prefix, from string
	limit        int
	values       bool // scan also returns values and metadata
	count        bool // scan also counts the keys, if the store can
}

// entry is one version of a key.
type entry struct {
	Key, Value        string
	Created, Modified int64 // 0 if the key does not exist
	// At is a revision at which this version can be read. Modified may already be compacted.
	At int64

	Version, Lease int64 // etcd only

	Flags, LockIndex uint64 // Consul only
	Session          string
}

// Exists reports whether the key existed when it was read.
func (e entry) Exists() bool { return e.Modified != 0 }

// child is a key or a folder in a listing.
type child struct {
	Name   string // including the prefix
	Folder bool
	Keys   int64 // in a folder; 0 if the store cannot count
}

// childOf returns the child of prefix that is or contains key.
func childOf(prefix, key string) child {
	if at := strings.IndexByte(strings.TrimPrefix(key, prefix), '/'); at >= 0 && strings.HasPrefix(key, prefix) {
		return child{Name: key[:len(prefix)+at+1], Folder: true}
	}
	return child{Name: key}
}

// extent describes what a read has left out.
type extent struct {
	Next     string // the from of the next read; empty after the last key
	Total    int64  // keys from the start of the read to the end of the prefix; 0 if unknown
	Filtered bool   // the user's permissions may hide keys
	Unpaged  bool   // the server ignored the limit
}

type listing struct {
	children []child
	extent
}

type batch struct {
	entries []entry
	extent
}

// write is a put or a deletion with compare-and-swap. A put keeps the lease, flags and lock.
type write struct {
	key, value string
	remove     bool
	expected   int64 // 0 if the key must not exist
	// folder deletes all keys with the prefix key, if none has changed after expected (etcd only).
	folder bool
}

// change is a write that a feed reports. For a deletion, it has only a key and maybe a revision.
type change struct {
	entry
	Deleted bool
}

// feed is the result of waiting for changes.
type feed struct {
	changes []change // oldest first
	cursor  string
	at      int64  // the revision up to which changes have been reported
	gap     string // why changes may be missing before these
	until   string // if set, only keys below this one are followed
}

// keepNewest limits f to one page, and reports whether it dropped changes.
func (f *feed) keepNewest() bool {
	if len(f.changes) < pageRows {
		return false
	}
	f.changes, f.gap = f.changes[len(f.changes)-(pageRows-1):], "Some changes are not shown, because there were too many. Follow a longer prefix."
	return true
}
