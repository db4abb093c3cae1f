package state

import (
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// Request is a command: one kind of request in the log.
//
// Everything about a command is in one file: the type, these methods, and a method decode that reads what encode wrote. A new command
// also needs a line in decoder.request and an example in command_test.go; TestCommands finds what is missing.
type Request interface {
	logged
	decided
}

// logged is what the log and the audit record need to know about a command.
type logged interface {
	kind() requestKind               // its number in the log
	level() uint32                   // the lowest feature level at which it may be applied
	name() string                    // what the audit record calls it
	size() int                       // an upper bound of the bytes that it adds to a batch
	encode(b []byte) ([]byte, error) // appends everything but the number
}

// decided is how a command is decided. The machine calls the methods in this order; only apply may change something.
type decided interface {
	// authorize returns a fault unless who may send the command. Callers without an identity (policy.Nobody) were refused before.
	authorize(a authority, who policy.Principal) (*fault.Error, error)
	// validate returns the fault of a command that cannot succeed in any state.
	validate() *fault.Error
	// space returns the space whose keys and leases the command is about; 0: none. A command without a space also runs while a CORRUPT
	// alarm is raised.
	space() mvcc.SpaceID
	// cost returns etcd's estimate of the bytes that the command adds to its space. With 0 it also runs while a NOSPACE alarm is raised.
	cost() int64
	// apply checks the command against the state and applies it. It returns the value of the Result, or why the command is refused. The
	// last error is a failure of the storage, which stops the member.
	apply(a *application) (any, *fault.Error, error)
}

// requestKind is the number of a command in the log. Numbers are never changed or reused.
type requestKind uint8

// Size returns an upper bound of the bytes that r adds to a batch, for limits and for grouping.
func Size(r Request) int {
	if r == nil {
		return 0
	}
	return r.size()
}

// Validate returns the fault of a request that cannot succeed in any state; nil if there is none. A request that passes has an
// encoding. CheckOps checks the number of operations in a Txn.
func Validate(r Request) error {
	if r == nil {
		return ErrMalformed
	}
	return asError(r.validate(), nil)
}

// Cost returns etcd's estimate of the bytes that r adds to its space. With 0, r also runs while a NOSPACE alarm is raised.
func Cost(r Request) int64 { return r.cost() }

// SpaceOf returns the space whose keys and leases r is about; 0 if there is none.
func SpaceOf(r Request) mvcc.SpaceID { return r.space() }

// Name returns what the audit record calls r.
func Name(r Request) string { return r.name() }

// Result is the answer to one Request. Exactly one of Value and Err is set.
type Result struct {
	Value any // *PutResult, *DeleteResult, *TxnResult, … by the request's type; nil for requests without answer
	Err   error
}

// Proposal identifies one batch of requests: the member that proposed it, the run of that member, and the batch's number in it.
type Proposal struct {
	Member uint64
	Boot   uint64 // random, new at each start
	Seq    uint64 // 1, 2, 3 … since that start
}

// Call is one request and its caller.
type Call struct {
	Who     policy.Principal
	Request Request
}
