package core

import (
	"context"
	"errors"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/replica"
)

// Log is the replicated Raft log, implemented by *replica.Replica. Tests use a fake that applies
// entries on demand.
type Log interface {
	LogReader
	// Wake tells the log to call Core.Next. It never blocks.
	Wake()
	// ProposeConf proposes a membership change and waits until it is applied. If the state machine
	// rejects the change, ProposeConf returns that error.
	ProposeConf(ctx context.Context, change replica.Change) error
	// TransferLeader transfers leadership and waits until the target member is the leader.
	TransferLeader(ctx context.Context, to uint64) error
	// Status returns the current status. It is cheap and never blocks.
	Status() replica.Status
}

// LogReader is the part of Log that serves reads and renewals.
type LogReader interface {
	// ReadIndex returns once this member has applied every write that any member acknowledged
	// before the call.
	ReadIndex(ctx context.Context) (index uint64, err error)
	// Confirm is like ReadIndex, but does not wait until the writes are applied.
	Confirm(ctx context.Context) error
	// Backlog describes the entries that this member has committed as the leader. It never blocks.
	Backlog() replica.Backlog
	// CommittedAfter returns at least one of the backlog's entries after index, and up to about
	// maxBytes. ok is false if the log no longer contains those entries.
	CommittedAfter(ctx context.Context, index, maxBytes uint64) (entries []replica.Entry, ok bool, err error)
}

// Peers sends requests between members. *replica.Replica implements it.
type Peers interface {
	// Call sends payload to a member and returns its response. A fault returned by the remote
	// handler is returned as the same fault.
	Call(ctx context.Context, member uint64, method string, payload []byte) ([]byte, error)
	// Handle registers the handler for a method. It is called before the first peer request is
	// served.
	Handle(method string, h replica.Handler)
}

// The methods that members call on each other. The names are part of the peer protocol.
const (
	methodLease   = "core/lease"
	methodSession = "core/session"
	methodToken   = "core/token"
	methodPromote = "core/promote"
	methodRemove  = "core/remove"
	methodSurvey  = "core/survey"
	methodHash    = "core/hash"
	methodApplied = "core/applied"

	methodLeaseRenewals   = "core/lease-renewals"
	methodLeaseReads      = "core/lease-reads"
	methodLeaseGranted    = "core/lease-granted"
	methodSessionSecret   = "core/session-secret"
	methodSessionRenewals = "core/session-renewals"
)

var errMalformedCall = fault.New(fault.Invalid, "malformed peer RPC")

// isDropped reports whether err means that a proposal is not in any Raft log and never will be.
func isDropped(err error) bool { return errors.Is(err, replica.ErrDropped) }
