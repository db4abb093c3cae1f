package replica

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"net"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/security/seal"
)

// StoreOptions says where a member's log and state are. Sizes that are zero take the defaults.
type StoreOptions struct {
	FS     vfs.FS
	Dir    string // the data directory; the caller holds its LOCK
	Ring   *seal.Keyring
	Logger *slog.Logger

	SegmentBytes int64 // a segment is rolled when it is larger; 16 MiB
	KeepBytes    int64 // log that is kept for members that lag; 128 MiB
	CacheBytes   int64 // entries held in memory; 4 MiB

	// KeepEntries, if not 0, bounds the log in entries too: that many are kept below the last durable one. It is for clusters in which slow
	// members should receive snapshots early.
	KeepEntries uint64
	// FlushEntries, if not 0, is the number of entries after which the machine is flushed; with KeepEntries the default is 10,000.
	FlushEntries uint64
}

// Bootstrap describes a new member.
type Bootstrap struct {
	Cluster, Member uint64
	// Voters is the configuration at index 1, term 1: the same on all initial members. It is empty for a member that joins
	// an existing cluster: it starts with an empty log and receives a snapshot.
	Voters []uint64
	// Index replaces 1 as the index of the first state, if it is larger.
	Index uint64
}

// Options configure a running member. Machine, Source, Stamp, Clock and Rand are required.
type Options struct {
	Machine Machine
	Source  Source
	// Stamp writes the leader's time into a batch, in place, just before it is appended. It reports false if data is not a
	// valid batch; a forwarded one is refused then.
	Stamp func(data []byte) bool

	Clock  Clock
	Rand   rand.Source // for election jitter, back-off and the ids of this run; used under a lock
	Logger *slog.Logger

	Tick           time.Duration // heartbeat interval; 100 ms
	ElectionTicks  int           // a follower waits between this and twice this many ticks for a leader; 10
	BatchBytes     int           // passed to Source.Next; 1 MiB
	AppendsPending int           // no batch is taken from Source while this many appends are under way; 2

	// Dial connects to a peer. If it is nil, this member connects to no peer.
	Dial func(ctx context.Context, member uint64, url string) (net.Conn, error)
	// Listener accepts connections of peers; Run closes it. If it is nil, no peer can connect.
	Listener net.Listener
	// Identify verifies that the other end of conn is that member of this cluster, and returns its principal. Dial may have made
	// the connection, or Listener accepted it. Identify is called before anything but the hello is exchanged. If it is nil, every
	// peer is refused.
	Identify func(conn net.Conn, member uint64) (policy.Principal, error)
	// Permit, if not nil, may refuse a call that came over conn. It is not asked about the calls between replicas themselves.
	Permit func(conn net.Conn, method string) error

	// Repairs lets this member replace a damaged state by that of another member (see Repair). If it is false, damage ends the member.
	Repairs bool
	// Damaged says that the state could not be opened, though the log is good. Machine is then an empty one, at index 0 and without
	// other members. This member takes no part in the cluster until another one has sent its state; Repair has to be called for that.
	Damaged bool

	// Compose, if not nil, returns a good state if none of the members, this one included, can read all of its own, and the term of the
	// entry at its index. members are those that can be called. It may take long.
	Compose func(ctx context.Context, members []uint64) (Snapshot, uint64, error)

	// OnSync, if not nil, is called with the duration of each sync of the log. It must not block.
	OnSync func(took time.Duration)
	// Observer, if not nil, is told what happens to entries of the log.
	Observer Observer
	// OnLeader is called from the loop when Leadership changes. It must not block.
	OnLeader func(Leadership)
}

// Observer is told what happens to entries of the log on this member, and when. Its methods must not block.
type Observer interface {
	// Placed says that a proposal of this member has its place in the log of the leader.
	Placed(index uint64, at time.Time)
	// Synced says that entries are durable in this member's log.
	Synced(first, last uint64, began, done time.Time)
	// Committed says that this member knows that entries are committed.
	Committed(first, last uint64, at time.Time)
}
