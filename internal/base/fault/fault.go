// Package fault defines the errors that package core and the layers below it expose: a small,
// closed set of kinds, each with specific reasons.
//
// Because all of these layers share one error type, each protocol adapter needs only one exhaustive
// table that maps reasons or kinds to its own codes. The package does not format errors for
// display, record stack traces, or define retry policy.
//
// A Reason is a stable, lowercase phrase that never contains user input. Two faults are the same
// error if their kinds and reasons are equal, even after being sent over the peer protocol. The
// zero Kind is Internal, so an error without an explicit kind is not shown to users.
package fault

import (
	"errors"
	"fmt"
)

// Kind is the class of a fault. Adapters fall back to it when they have no entry for the reason.
type Kind uint8

// Fault kinds. Their values are sent between members, so the order must never change.
const (
	Internal        Kind = iota // a bug or a disk failure; the message is hidden from users
	Invalid                     // the request can never succeed as written
	NotFound                    // the named object does not exist
	Conflict                    // the request conflicts with the current state
	OutOfRange                  // a revision or number is outside the retained range
	Denied                      // the principal is authenticated but lacks permission
	Unauthenticated             // the principal is unknown, or its token is no longer valid
	Exhausted                   // a quota or a queue is full
	Unavailable                 // no leader, shutting down, or timed out; the outcome may be unknown
	Corrupt                     // stored data failed verification
	Unsupported                 // this release or member does not support the request
	numKinds
)

var kindNames = [numKinds]string{
	"internal", "invalid", "not found", "conflict", "out of range", "denied", "unauthenticated", "exhausted",
	"unavailable", "corrupt", "unsupported",
}

// String returns the kind's name.
func (k Kind) String() string {
	if k >= numKinds {
		return fmt.Sprintf("kind(%d)", uint8(k))
	}
	return kindNames[k]
}

// Kinds returns every kind, for the exhaustiveness tests of the adapters.
func Kinds() []Kind {
	kinds := make([]Kind, numKinds)
	for i := range kinds {
		kinds[i] = Kind(i)
	}
	return kinds
}

// Error is a fault. Compare with errors.Is against the sentinels that packages declare with New.
type Error struct {
	Kind   Kind
	Reason string // stable text that contains no user input
	Hint   string // how to resolve the error; may be empty. Further lines begin with two spaces.

	auditNote string
}

// New returns a fault with the given kind and reason.
func New(kind Kind, reason string) *Error { return &Error{Kind: kind, Reason: reason} }

// WithHint returns a copy of e with a hint that tells the user what to do.
func (e *Error) WithHint(format string, args ...any) *Error {
	return &Error{Kind: e.Kind, Reason: e.Reason, Hint: fmt.Sprintf(format, args...)}
}

// WithAuditNote returns a copy of e with a text for the audit log. The text may name keys that the
// caller must not learn, so it is never printed, logged or sent to another process.
func (e *Error) WithAuditNote(note string) *Error {
	return &Error{Kind: e.Kind, Reason: e.Reason, Hint: e.Hint, auditNote: note}
}

// AuditNote returns the text of WithAuditNote.
func (e *Error) AuditNote() string { return e.auditNote }

// Error returns the reason.
func (e *Error) Error() string { return e.Reason }

// Is reports whether target is a fault with the same kind and reason.
func (e *Error) Is(target error) bool {
	t, ok := target.(*Error)
	return ok && t.Kind == e.Kind && t.Reason == e.Reason
}

// advised is an error annotated with a fault that carries a hint.
type advised struct {
	error
	fault *Error
}

func (a *advised) Unwrap() []error { return []error{a.fault, a.error} }

// Advise attaches the kind, reason and hint of f to err. The message of err and the errors that it
// wraps are preserved.
func Advise(err error, f *Error) error { return &advised{err, f} }

// From returns the fault in err's chain, or nil if err is nil. If the chain contains no fault, From
// returns an Internal fault with a fixed reason, so that the original message cannot reach a user
// by accident.
func From(err error) *Error {
	if err == nil {
		return nil
	}
	if f, ok := errors.AsType[*Error](err); ok {
		return f
	}
	return &Error{Kind: Internal, Reason: "internal error"}
}

// Errors that the store returns and its clients recognize. Their reasons are etcd's texts.
var (
	ErrLearner         = New(Unsupported, "rpc not supported for learner")
	ErrTooManyRequests = New(Exhausted, "too many requests")
	ErrUserEmpty       = New(Invalid, "user name is empty")
)
