package state

import (
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// Request is a command in the Raft log.
//
// Each command is defined in a single file that contains the type, these methods, and a decode
// method that reads the output of encode. A new command also needs a case in decoder.request and an
// example in command_test.go. TestCommands reports anything that is missing.
type Request interface {
	loggedCommand
	appliedCommand
}

// loggedCommand holds the methods of a command that the Raft log and the audit log need.
type loggedCommand interface {
	kind() requestKind               // type number in the log
	level() uint32                   // lowest feature level at which the command may be applied
	name() string                    // action name in the audit log
	size() int                       // upper bound on the bytes that the command adds to a batch
	encode(b []byte) ([]byte, error) // appends everything except the type number
}

// appliedCommand holds the methods that evaluate a command. The machine calls the methods in the
// order listed. Only apply may modify the state.
type appliedCommand interface {
	// authorize returns a fault unless who may send the command. Callers without an identity
	// (policy.Nobody) have already been rejected.
	authorize(a authorizer, who policy.Principal) (*fault.Error, error)
	// validate returns a fault if the command cannot succeed in any state.
	validate() *fault.Error
	// space returns the space whose keys and leases the command affects, or 0 if there is none. A
	// command without a space runs even during a CORRUPT alarm.
	space() mvcc.SpaceID
	// cost returns etcd's estimate of the bytes that the command adds to its space. A command with
	// a cost of 0 runs even during a NOSPACE alarm.
	cost() int64
	// apply checks the command against the state and applies it. It returns either the value of the
	// Result or a fault that rejects the command. A non-nil error is a storage failure, which stops
	// the member.
	apply(a *application) (any, *fault.Error, error)
}

// requestKind is the type number of a command in the log. Numbers must never be changed or reused.
type requestKind uint8

// Size returns an upper bound on the number of bytes that r adds to a batch. The size is used for
// limits and batching.
func Size(r Request) int {
	if r == nil {
		return 0
	}
	return r.size()
}

// Validate returns a fault if a request cannot succeed in any state. A valid request can always be
// encoded. The number of operations in a Txn is checked separately by CheckOps.
func Validate(r Request) error {
	if r == nil {
		return ErrMalformed
	}
	return asError(r.validate(), nil)
}

// Cost returns etcd's estimate of the bytes that r adds to its space. A request with a cost of 0
// runs even during a NOSPACE alarm.
func Cost(r Request) int64 { return r.cost() }

// SpaceOf returns the space whose keys and leases r affects, or 0 if there is none.
func SpaceOf(r Request) mvcc.SpaceID { return r.space() }

// Name returns the action name of r in the audit log.
func Name(r Request) string { return r.name() }

// Result is the result of one Request. Exactly one of Value and Err is set.
type Result struct {
	Value any // *PutResult, *DeleteResult, *TxnResult, … depending on the request; nil if it has no result
	Err   error
}

// Proposal identifies a batch of requests by the proposing member, that member's boot ID and a
// sequence number.
type Proposal struct {
	Member uint64
	Boot   uint64 // random ID, generated at each start
	Seq    uint64 // starts at 1 for each boot
}

// Call is a request together with its caller.
type Call struct {
	Who     policy.Principal
	Request Request
}
