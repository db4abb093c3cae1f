package replica

import (
	"context"
	"io"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
)

// Errors returned by this package. Errors that also exist in etcd use etcd's text.
var (
	// ErrRemoved is returned by Run when this member has been removed from the cluster. Its data is
	// no longer needed.
	ErrRemoved = fault.New(fault.Unavailable, "the member has been permanently removed from the cluster")
	// ErrStopped is returned by calls that were in progress when Run returned.
	ErrStopped = fault.New(fault.Unavailable, "server stopped")
	// ErrLeaderChanged means that the outcome of a request is unknown, because the leader changed
	// or became unreachable while the request was in flight.
	ErrLeaderChanged = fault.New(fault.Unavailable, "leader changed")
	// ErrDropped means that the request was not appended to any log and never will be, so it is
	// safe to retry.
	ErrDropped = fault.New(fault.Unavailable, "leader changed before the request entered a log")
	// ErrNoLeader means that no leader is known.
	ErrNoLeader = fault.New(fault.Unavailable, "no leader")
	// ErrBusy means that another membership change is in progress.
	ErrBusy = fault.New(fault.Conflict, "another configuration change is under way")
	// ErrBadTransferee means that leadership cannot be transferred to the member, because it is
	// unknown or is a learner.
	ErrBadTransferee = fault.New(fault.Conflict, "bad leader transferee")
	// ErrUnknownMember means that there is no such peer.
	// Only Stepper returns it, in the simulation.
	ErrUnknownMember = fault.New(fault.NotFound, "member not found")
	// ErrUnreachable means that the peer could not be reached or that the connection failed. The
	// call may still have been served.
	ErrUnreachable = fault.New(fault.Unavailable, "the member cannot be reached")
	// ErrOtherDirectory means that the cluster has recorded a different data directory for this
	// member. The current directory does not contain the votes and entries that the member has
	// acknowledged.
	ErrOtherDirectory = fault.New(fault.Conflict, "this member ID was previously used with a different data directory")
	// ErrDuplicateMember means that another process is running with this member's ID.
	ErrDuplicateMember = fault.New(fault.Conflict, "another process is already running as this member")
	// ErrRolledBack means that the log, state and marker in the data directory are inconsistent
	// with each other.
	ErrRolledBack = fault.New(fault.Corrupt, "part of the data directory is older than the rest")
)

// Entry is a committed log entry. Data is a batch from Source, timestamped by the leader; it is
// empty in the entry that a new leader appends at the start of its term. Conf is the Data of a
// Change, and is non-nil only for configuration changes.
type Entry struct {
	Index, Term uint64
	Data, Conf  []byte
}

// Machine is the replicated state machine, implemented by package core. Snapshot and Staged.Install
// are never called concurrently with Apply. Flush and Stage may run concurrently with Apply, and
// State may be called from any goroutine.
//
// An error from any method other than Stage and Snapshot stops the member, with one exception: if
// Apply returns storage.ErrCorrupt, the member fetches a new state from another member.
type Machine interface {
	// Apply applies entries in order, each index exactly once. A configuration change is always
	// passed on its own. The result must contain one Decision for each entry with Conf; a change
	// that has no Decision, or whose Decision has an Err, does not take effect. Apply may retain
	// the entries' data but must not modify it.
	Apply(entries []Entry) ([]Decision, error)
	// State describes the state as of the last applied entry.
	State() State
	// Flush makes all applied entries durable. It is called when the log has grown large.
	Flush() error
	// Snapshot pins the state at its applied index. It must not block Apply for long.
	Snapshot() (Snapshot, error)
	// Stage builds a separate state in dir, which does not exist yet, from the output of
	// Snapshot.WriteTo. Stage flushes and syncs the new state, including the directory, and leaves
	// the current state unchanged. Stage runs concurrently with Apply. If Stage fails, the caller
	// removes dir.
	Stage(dir string, r io.Reader) (Staged, error)
}

// State describes a machine at its applied index.
type State struct {
	Applied uint64 // index of the last applied entry; 0 for a joining member that has not received a snapshot yet
	Durable uint64 // index of the last applied entry that survives a crash
	Members []Peer // all voters and learners as of Applied
	Removed []uint64
}

// Peer describes a member of the cluster. A member that is removed and added again gets a new ID.
type Peer struct {
	ID      uint64
	URLs    []string // peer listener addresses; may be empty if the member has not started yet
	Learner bool

	Directory uint64 // ID of the member's data directory; 0 if the cluster has not recorded it yet
	// Acked and AckedTerm identify the latest entry that the member is known to have persisted. In
	// a PeerStatus, these fields hold the values currently known to the leader.
	Acked, AckedTerm uint64
}

// Decision is the machine's decision on a configuration change. Err is returned to the caller of
// ProposeConf.
type Decision struct {
	Index uint64
	Err   error
}

// Snapshot is a pinned state. WriteTo streams it in bounded memory.
type Snapshot interface {
	State() State
	WriteTo(w io.Writer) (int64, error)
	Close() error
}

// Staged is a received state that is durable but not yet in use.
type Staged interface {
	State() State
	// Apply replays entries that the member has already applied. It does not report their results
	// or trigger notifications.
	Apply(entries []Entry) error
	// Install makes this the machine's state and closes the previous state. The marker already
	// points to the new state.
	Install() error
	// Discard closes the state without installing it. The caller removes the directory.
	Discard() error
}

// Source supplies proposals. It is implemented by package core.
type Source interface {
	// Next returns one encoded batch of at most maxBytes, unless its first request alone is larger.
	// It is called from one goroutine at a time, and only while a leader is known. The Replica
	// takes ownership of the returned bytes.
	Next(maxBytes int) (data []byte, ok bool)
	// Lost hands back a batch from Next that, as far as this member knows, was not applied. The
	// error is ErrDropped if the batch will never be applied, and ErrLeaderChanged if it may still
	// be applied. Lost must not block.
	Lost(data []byte, err error)
	// Release hands back a batch from Next that nothing refers to any more, so that its memory can
	// be reused. It is not called for every batch.
	Recycle(data []byte)
}

// ChangeKind is the type of a membership change.
type ChangeKind uint8

// Kinds of membership change. AddVoter also promotes a learner. Update leaves the raft
// configuration unchanged.
const (
	AddVoter ChangeKind = iota + 1
	AddLearner
	Remove
	Update
)

// Change is a membership change. The Data field is replicated with the change and passed to the
// state machine as Entry.Conf.
type Change struct {
	Kind   ChangeKind
	Member uint64
	Data   []byte
}

// Handler serves a Call. The from argument is the authenticated principal of the calling member. If
// the error is not a *fault.Error, the caller receives a generic internal error instead.
type Handler = func(ctx context.Context, from policy.Principal, payload []byte) ([]byte, error)

// Clock is an injectable source of time. Wall implements it with the system clock.
type Clock interface {
	Now() time.Time
	// After returns a channel that receives one value after d has elapsed.
	After(d time.Duration) <-chan time.Time
}

// Leadership describes the current leader, as far as this member knows.
type Leadership struct {
	Leader uint64 // 0 if no leader is known
	Term   uint64
	Self   bool // this member is the leader and has applied an entry from its own term
}

// Status is a point-in-time view of the member. Sizes are in bytes.
type Status struct {
	Leadership
	Committed     uint64
	Applied       uint64
	First, Last   uint64 // indexes of the log's first and last entries; Last may not be durable yet
	LastTerm      uint64 // term of the entry at Last
	Learner       bool
	LeaderSince   time.Time // when the current leader was first seen; zero if there is no leader
	NoLeaderSince time.Time // when the last leader was lost; zero if there is a leader
	LeaderContact time.Time // when this member last was the leader or heard from it, accurate to a tick; zero if never
	LeaderChanges uint64
	Directory     uint64 // ID of this member's data directory
	Acked         uint64 // latest applied, and therefore durable, entry; updated every tick
	AckedTerm     uint64
	RepairSince   time.Time // when the repair of a corrupt state began; zero if no repair is in progress
	RepairWaits   string    // why no peer has sent a new state yet; empty during the first request
	Stalled       bool      // entries cannot be applied, so clients are not served
	Disk          DiskStatus
	Peers         []PeerStatus
	Counters      Counters
}

// PeerStatus is this member's view of another member.
type PeerStatus struct {
	Peer
	Match       uint64    // leader only: last index known to be durable on the peer
	Active      bool      // leader only: the peer responded within the last election timeout
	Snapshot    bool      // leader only: the peer needs a snapshot
	ActiveSince time.Time // when the current connection to the peer was established; zero if not connected
	Reaches     bool      // the peer has an inbound connection to this member
	Dropped     uint64    // messages dropped because the queue was full or there was no connection
	HeardAt     time.Time // when data last arrived from the peer, accurate to a few seconds; zero if none since startup

	Answered bool          // leader only: the peer has responded in this term
	Silent   time.Duration // leader only: how long the peer has been missing heartbeats in this term

	SentBytes, ReceivedBytes uint64 // totals over all connections, including snapshots
	ReceiveFailures          uint64 // connections closed because of malformed data
	Disconnects              uint64 // connections that have been closed
}

// Counters holds the member's statistics. All fields except LogBytes, QueuedBytes and Cached
// increase monotonically.
type Counters struct {
	Proposals                     uint64 // batches pulled from Source
	Appends, AppendBytes, Syncs   uint64 // frames written to the log, their payload bytes, and fdatasync calls
	SyncSeconds                   float64
	Inline                        uint64 // appends done on the loop, without the appender
	SnapshotsSent, SnapshotsTaken uint64
	Repairs                       uint64 // corrupt states that were replaced
	LateHeartbeats                uint64 // ticks on the leader that were late enough to delay heartbeats
	ForwardedIn                   uint64 // proposals of other members that were appended here
}
