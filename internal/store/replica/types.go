package replica

import (
	"context"
	"io"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
)

// The errors of replica. Those that etcd has too have etcd's texts.
var (
	// ErrRemoved is what Run returns when the cluster has removed this member. Its data is no longer needed.
	ErrRemoved = fault.New(fault.Unavailable, "the member has been permanently removed from the cluster")
	// ErrStopped is returned by calls that were under way when Run ended.
	ErrStopped = fault.New(fault.Unavailable, "server stopped")
	// ErrLeaderChanged means that the outcome is unknown: the leader changed or became unreachable while the request was
	// under way.
	ErrLeaderChanged = fault.New(fault.Unavailable, "leader changed")
	// ErrDropped means that the request is in no log and never will be: it is safe to try again.
	ErrDropped = fault.New(fault.Unavailable, "leader changed before the request entered a log")
	// ErrNoLeader means that no leader is known.
	ErrNoLeader = fault.New(fault.Unavailable, "no leader")
	// ErrBusy means that another change of the membership is under way.
	ErrBusy = fault.New(fault.Conflict, "another configuration change is under way")
	// ErrBadTransferee means that leadership cannot go to that member: it is unknown, or a learner.
	ErrBadTransferee = fault.New(fault.Conflict, "bad leader transferee")
	// ErrUnknownMember means that there is no such peer.
	// Only Stepper returns it, in the simulation.
	ErrUnknownMember = fault.New(fault.NotFound, "member not found")
	// ErrUnreachable means that the peer could not be reached or the connection to it broke; a call may have been served.
	ErrUnreachable = fault.New(fault.Unavailable, "the member cannot be reached")
	// ErrOtherDirectory means that the cluster knows this member with another data directory. The votes and entries that the member
	// has acknowledged are not in this one.
	ErrOtherDirectory = fault.New(fault.Conflict, "this member has lived before, with another data directory")
	// ErrDuplicateMember means that another process answers as this member.
	ErrDuplicateMember = fault.New(fault.Conflict, "another process runs as this member")
	// ErrRolledBack means that the log and the state in the data directory do not fit together, or do not fit the marker.
	ErrRolledBack = fault.New(fault.Corrupt, "part of the data directory is older than the rest")
)

// Entry is one committed entry of the log. Data is a batch of Source with the leader's stamp; it is empty in the entry with which a new
// leader begins its term. Conf is the Data of a Change; it is not nil in configuration changes, and only there.
type Entry struct {
	Index, Term uint64
	Data, Conf  []byte
}

// Machine is the replicated state machine, implemented by core. Snapshot and Staged.Install are never called at the same
// time as Apply; Flush and Stage may run at the same time as Apply; State may be called from any goroutine.
//
// An error of any method except Stage and Snapshot ends the member. There is one exception: if Apply returns storage.ErrCorrupt, the
// member takes a new state from another member.
type Machine interface {
	// Apply applies entries in order, each index once. A configuration change comes alone. The answer holds one
	// Decision for each entry with Conf; a change without one, or with an Err, is not carried out. The entries' bytes
	// are read-only and may be kept.
	Apply(entries []Entry) ([]Decision, error)
	// State describes the state as of the last applied entry.
	State() State
	// Flush makes everything that was applied durable before it returns. It is called when the log has grown long.
	Flush() error
	// Snapshot pins the state at its applied index. It must not block Apply for long.
	Snapshot() (Snapshot, error)
	// Stage reads what Snapshot.WriteTo wrote, builds a state of its own in dir (which does not exist yet), flushes and
	// fsyncs it, the directory included, without changing the current state. It runs at the same time as Apply. On error the
	// caller removes dir.
	Stage(dir string, r io.Reader) (Staged, error)
}

// State is what replica needs to know about a machine at its applied index.
type State struct {
	Applied uint64 // index of the last applied entry; 0 for a joiner that has not received a snapshot yet
	Durable uint64 // index of the last applied entry that survives a crash
	Members []Peer // the configuration at Applied, every voter and learner
	Removed []uint64
}

// Peer is one member of the cluster. A member that is removed and added again gets a new ID.
type Peer struct {
	ID      uint64
	URLs    []string // the addresses of its peer listener; may be empty for members that have not started yet
	Learner bool

	Directory uint64 // id of its data directory; 0 if the cluster does not know it yet
	// Acked and AckedTerm name the newest entry that the member is known to have made durable. In a PeerStatus they are what the
	// leader knows at present.
	Acked, AckedTerm uint64
}

// Decision is the machine's decision on a configuration change. The caller of ProposeConf gets Err.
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
	// Apply brings it forward by entries that the member has applied already: nobody is told of what follows from them.
	Apply(entries []Entry) error
	// Install makes it the machine's state and closes the former one. The marker already names it.
	Install() error
	// Discard closes it without installing it; the caller removes the directory.
	Discard() error
}

// Source is where proposals come from, implemented by core.
type Source interface {
	// Next returns one encoded batch of at most maxBytes, unless its first request alone is larger. It is called from
	// one goroutine at a time, and only while a leader is known. Replica owns the bytes afterwards.
	Next(maxBytes int) (data []byte, ok bool)
	// Lost returns a batch of Next that was not applied as far as this member knows. err is ErrDropped if the batch is in no log
	// and never will be, and ErrLeaderChanged if it may still be applied. Lost must not block.
	Lost(data []byte, err error)
}

// ChangeKind is what a Change does.
type ChangeKind uint8

// The changes. AddVoter also promotes a learner; Update leaves the configuration as it is.
const (
	AddVoter ChangeKind = iota + 1
	AddLearner
	Remove
	Update
)

// Change is one change of the membership. Data travels with it and comes back as Entry.Conf.
type Change struct {
	Kind   ChangeKind
	Member uint64
	Data   []byte
}

// Handler answers a Call. from is the calling member's principal, as its connection was identified. If the error is not a *fault.Error,
// the caller gets an internal error without its text.
type Handler = func(ctx context.Context, from policy.Principal, payload []byte) ([]byte, error)

// Clock is injected time. Wall reads the operating system's clock.
type Clock interface {
	Now() time.Time
	// After delivers once after d.
	After(d time.Duration) <-chan time.Time
}

// Leadership says who leads, as far as this member knows.
type Leadership struct {
	Leader uint64 // 0: none known
	Term   uint64
	Self   bool // this member leads, and has applied an entry of its own term
}

// Status is a snapshot of the member's status. Sizes are in bytes.
type Status struct {
	Leadership
	Committed     uint64
	Applied       uint64
	First, Last   uint64 // indexes of the log's first and last entry; Last may not be durable yet
	LastTerm      uint64 // of the entry at Last
	Learner       bool
	LeaderSince   time.Time // when the present leader was first seen; zero while there is none
	NoLeaderSince time.Time // when the last leader was lost; zero while there is one
	LeaderContact time.Time // when this member last led or got a message from the leader, to the tick; zero: never
	LeaderChanges uint64
	Directory     uint64 // id of this member's data directory
	Acked         uint64 // the newest entry that it has applied, which is therefore on its disk, to the tick
	AckedTerm     uint64
	RepairSince   time.Time // since when the state is damaged and a new one is awaited; zero: it is not
	RepairWaits   string    // why no other member has sent one yet; empty: one is being asked
	Stalled       bool      // nothing can be applied meanwhile: no linearizable read and no write is answered here
	Peers         []PeerStatus
	Counters      Counters
}

// PeerStatus is how this member sees another one.
type PeerStatus struct {
	Peer
	Match       uint64    // on the leader: last index known to be durable there
	Active      bool      // on the leader: the member has answered during the last election timeout
	Snapshot    bool      // on the leader: the member needs a snapshot
	ActiveSince time.Time // when the present connection to it began; zero: not connected
	Reaches     bool      // it has a connection to this member
	Dropped     uint64    // messages dropped because the queue was full or there was no connection
	HeardAt     time.Time // when this member last got anything from it, to a few seconds; zero: never in this run

	Answered bool          // on the leader: the member has answered in this term
	Silent   time.Duration // on the leader: how long the member has left heartbeats unanswered, in this term

	SentBytes, ReceivedBytes uint64 // over all connections, snapshots too
	ReceiveFailures          uint64 // connections closed because of malformed data
	Disconnects              uint64 // connections that have ended
}

// Counters only grow.
type Counters struct {
	Proposals                     uint64 // batches pulled from Source
	Appends, AppendBytes, Syncs   uint64 // frames written to the log, payload bytes in them, fdatasyncs
	SyncSeconds                   float64
	Inline                        uint64 // appends done on the loop, without the appender
	SnapshotsSent, SnapshotsTaken uint64
	Repairs                       uint64 // damaged states that were replaced
	LateHeartbeats                uint64 // ticks that came so late on this leader that its heartbeats were late too
	ForwardedIn                   uint64 // proposals of other members that were appended here
}
