package state

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"holdfast.dev/holdfast/internal/base/fault"
)

// Faults of skipping an entry.
var (
	// errSkipApplied says that the entry is applied already.
	errSkipApplied = fault.New(fault.Conflict, "an entry that is applied already cannot be skipped")
	// errSkipOther says that the log has another entry at that index.
	errSkipOther = fault.New(fault.Conflict, "the log holds another entry than the one to skip")
	// errSkipped is the result of a membership change that was skipped.
	errSkipped = fault.New(fault.Unsupported, "the entry was skipped")
)

// UnappliableError stops a member: it can neither apply the entry nor skip it.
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

// Unwrap returns a fault with a hint, and the cause.
func (e *UnappliableError) Unwrap() []error {
	next := fault.New(fault.Unsupported, "an entry of the log cannot be applied")
	if errors.Is(e.Cause, ErrDecode) {
		return []error{next.WithHint("a newer release may have made it: start this member with that release. If there is none, start every member once with --skip-entry %s: the entry is skipped then", e.Entry), e.Cause}
	}
	return []error{next.WithHint("every member crashes at it. Start each of them once with --skip-entry %s: all members skip the entry then", e.Entry), e.Cause}
}

// Skip makes the machine skip an entry that it has not applied yet. Every member must do the same. If the entry was skipped already,
// Skip does nothing and returns already. It must not run at the same time as Apply.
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
	return false, errSkipApplied.WithHint("this member has applied entry %d and is at %d: start it without --skip-entry. "+
		"If other members have skipped that entry, they differ from this one: remove this member and join it anew", id.Index, m.Applied())
}

func skippedRow(id EntryID) []byte {
	return binary.BigEndian.AppendUint64([]byte{rowVersion}, id.Hash)
}

// skip skips an entry and writes a row about it, so that members that skipped it and members that did not have different hashes.
func (a *application) skip(e *Entry) error {
	id := e.ID()
	if id != a.m.skip {
		return errSkipOther.WithHint("--skip-entry names %s, and the log has %s there: start this member without it", a.m.skip, id)
	}
	a.batch.Set(skippedKey(id.Index), skippedRow(id))
	a.out.Effects.Refused = append(a.out.Effects.Refused, Refusal{Entry: id, Skipped: true})
	if e.Conf != nil { // raft has to learn the result of every change, also that nothing changed
		a.out.Confs = append(a.out.Confs, AppliedConf{Index: e.Index, Err: errSkipped, Members: a.cluster.list()})
	}
	return nil
}

// finishSkip makes the skip durable: the next start, without --skip-entry, must not apply the entry.
func (a *application) finishSkip() error {
	if a.m.skip.Index == 0 || a.m.skip.Index > a.clock.Index {
		return nil
	}
	a.m.skip = EntryID{}
	return a.m.engine.Flush()
}
