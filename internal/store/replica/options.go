package replica

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"net"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/diskspace"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/security/seal"
)

// StoreOptions configures the location and size limits of a member's log and state. Zero sizes
// select the defaults.
type StoreOptions struct {
	FS     vfs.FS
	Dir    string // the data directory; the caller must hold its LOCK
	Ring   *seal.Keyring
	Logger *slog.Logger

	Space *diskspace.Volume // defaults to the volume of Dir
	// RemoveUnfinished, if set, frees the space of unfinished files. On a nearly full volume, Open calls
	// it after reading the log and before allocating anything.
	RemoveUnfinished func(*Store) error

	SegmentBytes int64 // size at which a new segment is started; default 16 MiB
	KeepBytes    int64 // amount of log retained for lagging members; default 128 MiB
	CacheBytes   int64 // size of the in-memory entry cache; default 4 MiB
	ReserveBytes int64 // free space that a Hold never uses

	// KeepEntries, if nonzero, also limits the log by entry count: this many entries are retained
	// below the last durable entry. Use it to make slow members catch up from a snapshot sooner.
	KeepEntries uint64
	// FlushEntries, if nonzero, is the number of entries after which the machine is flushed. If
	// KeepEntries is set, it defaults to 10,000.
	FlushEntries uint64
}

// Bootstrap describes a new member.
type Bootstrap struct {
	Cluster, Member uint64
	// Voters is the initial configuration, and must be the same on all initial members.
	// Voters is empty for a member that joins an existing cluster. A joining member starts with an
	// empty log and receives a snapshot.
	Voters []uint64
	// Index and Term are the position of the initial state. Both default to 1.
	Index, Term uint64
}

// Options configures a running member. Machine, Source, Stamp, Clock and Rand are required.
type Options struct {
	Machine Machine
	Source  Source
	// Stamp writes the leader's time into a batch, in place, just before the batch is appended. It
	// returns false if data is not a valid batch, in which case a forwarded proposal is rejected.
	Stamp func(data []byte) bool

	Clock  Clock
	Rand   rand.Source // for election jitter, backoff and run IDs; used under a lock
	Logger *slog.Logger

	// NextTick, if non-nil, replaces Clock.After for the loop's ticks. Its channel must receive at
	// most one period later. It lets the caller align the ticks with other timers.
	NextTick func(period time.Duration) <-chan time.Time

	Tick           time.Duration // heartbeat interval; default 100 ms
	ElectionTicks  int           // the election timeout is between this and twice this many ticks; default 10
	BatchBytes     int           // passed to Source.Next; default 1 MiB
	AppendsPending int           // no batch is taken from Source while this many appends are in flight; default 2

	// Dial connects to a peer. If it is nil, this member does not dial any peers.
	Dial func(ctx context.Context, member uint64, url string) (net.Conn, error)
	// Listener accepts connections from peers, and Run closes it. If it is nil, peers cannot
	// connect.
	Listener net.Listener
	// Identify verifies that the other end of conn is the given member of this cluster and returns
	// its principal. It is called for both dialed and accepted connections, before anything other
	// than the hello is exchanged. If it is nil, all peers are rejected.
	Identify func(conn net.Conn, member uint64) (policy.Principal, error)
	// OnForeignPeer, if non-nil, is told the address of each rejected member of another cluster.
	OnForeignPeer func(remote string)
	// Anchored, if non-nil, reports whether a member is accepted only from the process that Dial
	// reaches. It must not block.
	Anchored func(member uint64) bool
	// Permit, if non-nil, can reject a call received on conn. It is not consulted for the methods
	// that replicas use internally.
	Permit func(conn net.Conn, method string) error

	// Repairs allows this member to replace a corrupt state with a copy from another member (see
	// Repair). If it is false, corruption stops the member.
	Repairs bool
	// StateCorrupt indicates that the log is intact but the state could not be opened. Machine must
	// then be empty, at index 0 and with no other members. The member does not participate in the
	// cluster until it has received a state from a peer, which the caller must request with Repair.
	StateCorrupt bool

	// Compose, if non-nil, assembles an intact state when no member, including this one, can read
	// its entire state. It also returns the term of the entry at that state's index. The members
	// argument lists the reachable peers. Compose may take a long time.
	Compose func(ctx context.Context, members []uint64) (Snapshot, uint64, error)

	// OnSync, if non-nil, is called with the duration of each log sync, including the writes and
	// any change of segment before it. It must not block.
	OnSync func(took time.Duration)
	// Observer, if non-nil, is notified of the progress of log entries.
	Observer Observer
	// EarlyElections, if non-nil, reports whether a follower may start an election as soon as the
	// leader refuses connections. It is called from the loop and must not block.
	EarlyElections func() bool

	// OnLeader is called from the loop when Leadership changes. It must not block.
	OnLeader func(Leadership)
}

// Observer receives timestamped notifications as log entries progress on this member. Its methods
// must not block.
type Observer interface {
	// Placed is called when a proposal from this member has been appended to the leader's log.
	Placed(index uint64, at time.Time)
	// Synced is called when entries have become durable in this member's log.
	Synced(first, last uint64, began, done time.Time)
	// Committed is called when this member learns that entries are committed.
	Committed(first, last uint64, at time.Time)
}
