package core

import (
	"context"
	"errors"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/replica"
)

// Log is the replicated log, implemented by *replica.Replica. Tests have one that applies entries when told to.
type Log interface {
	// ReadIndex returns once this member has applied every write that any member acknowledged before the call.
	ReadIndex(ctx context.Context) (index uint64, err error)
	// Wake tells the log to call Core.Next. It never blocks.
	Wake()
	// ProposeConf waits until the change is applied; the machine's refusal is the error.
	ProposeConf(ctx context.Context, change replica.Change) error
	// TransferLeader waits until the member leads.
	TransferLeader(ctx context.Context, to uint64) error
	// Status returns the present status. It is cheap and never blocks.
	Status() replica.Status
}

// Peers sends requests between members. *replica.Replica implements it.
type Peers interface {
	// Call sends payload to a member and returns its answer. A fault of the handler arrives as the same fault.
	Call(ctx context.Context, member uint64, method string, payload []byte) ([]byte, error)
	// Handle registers the handler of a method. It is called before the first request of a peer is served.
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
)

var errMalformedCall = fault.New(fault.Invalid, "malformed call between members")

// isDropped reports whether err says that a proposal is not in any log and never will be.
func isDropped(err error) bool { return errors.Is(err, replica.ErrDropped) }
