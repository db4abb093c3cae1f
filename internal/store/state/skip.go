package state

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"holdfast.dev/holdfast/internal/base/fault"
)

// Errors for skipping an entry.
var (
	// errSkipApplied means that the entry has already been applied.
	errSkipApplied = fault.New(fault.Conflict, "cannot skip an entry that has already been applied")
	// errSkipMismatch means that the log has a different entry at that index.
	errSkipMismatch = fault.New(fault.Conflict, "the entry to skip does not match the entry in the log")
	// errSkipped is the result of a membership change that was skipped.
	errSkipped = fault.New(fault.Unsupported, "the entry was skipped")
)

// UnappliableError is returned for an entry that a member can neither apply nor skip. The member
// stops on this error.
type UnappliableError struct {
	Entry EntryID
	Cause error
}

// cannotApply returns an UnappliableError for the entry.
func cannotApply(id EntryID, err error) error { return &UnappliableError{id, err} }

// Error implements error.
func (e *UnappliableError) Error() string {
	return fmt.Sprintf("entry %s of the log cannot be applied: %v", e.Entry, e.Cause)
}

// Unwrap returns the cause and a fault that carries a hint.
func (e *UnappliableError) Unwrap() []error {
	next := fault.New(fault.Unsupported, "an entry of the log cannot be applied")
	if errors.Is(e.Cause, ErrDecode) {
		return []error{next.WithHint("the entry may have been written by a newer release; start this member with that release. If there is no newer release, start every member once with --skip-entry %s to skip the entry", e.Entry), e.Cause}
	}
	return []error{next.WithHint("the entry crashes every member; start each member once with --skip-entry %s to skip it", e.Entry), e.Cause}
}

// Skip makes the machine skip an entry that has not been applied yet. Every member must skip the
// same entry. If the entry has already been skipped, Skip does nothing and returns true. Skip must
// not be called concurrently with Apply.
func (m *Machine) Skip(id EntryID) (already bool, err error) {
	if id.Index > m.Applied() {
		m.skip = id
		return false, nil
	}
	value, ok, err := m.engine.Get(skippedKey(id.Index), nil)
	if err != nil {
		return false, fmt.Errorf("state: skip: %w", err)
	}
	if ok && slices.Equal(value, skippedRow(id)) {
		return true, nil
	}
	return false, errSkipApplied.WithHint("this member has already applied entry %d and is at index %d; start it without --skip-entry. "+
		"If other members skipped that entry, this member has diverged from them; remove it and join it to the cluster again", id.Index, m.Applied())
}

func skippedRow(id EntryID) []byte {
	return binary.BigEndian.AppendUint64([]byte{rowVersion}, id.Hash)
}

// skip skips an entry and records that in a row, so that members that skipped the entry and members
// that did not have different hashes.
func (a *application) skip(e *Entry) error {
	id := e.ID()
	if id != a.m.skip {
		return errSkipMismatch.WithHint("--skip-entry specifies %s, but the log contains %s at that index; start this member without --skip-entry", a.m.skip, id)
	}
	a.batch.Set(skippedKey(id.Index), skippedRow(id))
	a.out.Effects.Refused = append(a.out.Effects.Refused, Refusal{Entry: id, Skipped: true})
	if e.Conf != nil { // Raft needs the result of every change, even if nothing changed
		a.out.Confs = append(a.out.Confs, AppliedConf{Index: e.Index, Err: errSkipped, Members: a.cluster.list()})
	}
	return nil
}

// finishSkip makes the skip durable, so that the next start without --skip-entry does not apply the
// entry.
func (a *application) finishSkip() error {
	if a.m.skip.Index == 0 || a.m.skip.Index > a.clock.Index {
		return nil
	}
	a.m.skip = EntryID{}
	return a.m.engine.Flush()
}
