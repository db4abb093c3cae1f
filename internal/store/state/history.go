package state

import (
	"encoding/binary"
	"fmt"

	"github.com/cespare/xxhash/v2"

	"holdfast.dev/holdfast/internal/base/faultinject"
)

// Raft guarantees that two logs with the same index and term are identical, but only as long as no
// member loses data. A single member that is started from an older copy of its data directory wins
// the same term again and writes different entries at the same indexes. Starting at HistoryLevel,
// the state therefore keeps a digest of all entries, which backups and standbys compare before they
// continue a log.
//
// The digest detects accidental divergence, not tampering. Files and connections are authenticated
// separately.

// Position identifies a log entry together with the history that leads to it.
type Position struct {
	Index, Term uint64
	// Digest covers every entry since the cluster reached HistoryLevel. Below HistoryLevel, Digest
	// is 0.
	Digest uint64
	// Origin is the Digest after the first non-empty entry of Term, and 0 before that entry. The
	// entry contains a random number, so Origin distinguishes two leaders that won the same term.
	Origin uint64
}

// Next returns the position after e, which must be the entry that follows p.
func (p Position) Next(e Entry) Position {
	if p.Digest == 0 {
		return Position{Index: e.Index, Term: e.Term}
	}
	return p.extend(&e)
}

func (p Position) extend(e *Entry) Position {
	var head [32]byte
	binary.BigEndian.PutUint64(head[0:], p.Digest)
	binary.BigEndian.PutUint64(head[8:], e.Term)
	binary.BigEndian.PutUint64(head[16:], xxhash.Sum64(e.Data))
	binary.BigEndian.PutUint64(head[24:], xxhash.Sum64(e.Conf))
	if faultinject.SpliceHistories.Planted() {
		clear(head[16:])
	}
	next := Position{Index: e.Index, Term: e.Term, Digest: max(xxhash.Sum64(head[:]), 1)}
	if e.Term == p.Term {
		next.Origin = p.Origin
	}
	if next.Origin == 0 && len(e.Data)+len(e.Conf) > 0 {
		next.Origin = next.Digest
	}
	return next
}

// advance moves the applied position past e. If e starts a new term, advance stores the last
// position of the previous term, so that the position can be verified after the log is truncated.
func (a *application) advance(e *Entry) {
	last := a.clock.Position
	if a.cluster.level < HistoryLevel {
		a.clock.Position = last.Next(*e)
		return
	}
	if last.Digest != 0 && last.Term != e.Term {
		a.batch.Set(termKey(last.Term), appliedRow{Position: last, time: a.clock.time}.encode())
	}
	a.clock.Position = last.extend(e)
}

func termKey(term uint64) []byte { return idKey(tableTerm, term) }

// Head describes the last entry that a machine has applied.
type Head struct {
	Position
	Revision int64 // revision of SpaceEtcd
}

// Head returns the last applied entry. It may be called concurrently with Apply.
func (m *Machine) Head() (Head, error) {
	s, err := m.NewSnapshot()
	if err != nil {
		return Head{}, err
	}
	return Head{s.info.Position(), s.info.Revision}, s.Close()
}

// EndOfTerm returns the position of the last entry of a completed term. The zero Position is
// returned if the term has not been recorded since the cluster reached HistoryLevel.
func (m *Machine) EndOfTerm(term uint64) (Position, error) {
	value, ok, err := m.engine.Get(termKey(term), nil)
	if err != nil || !ok {
		return Position{}, err
	}
	row, err := decodeApplied(value)
	if err != nil {
		return Position{}, fmt.Errorf("state: term %d: %w", term, err)
	}
	return row.Position, nil
}

// Contains reports whether p is known to be a position in the machine's history. It needs no log.
func (m *Machine) Contains(p Position) (bool, error) {
	if p.Digest == 0 {
		return false, nil
	}
	head, err := m.Head()
	end := head.Position
	if err == nil && p.Term != end.Term {
		end, err = m.EndOfTerm(p.Term)
	}
	return err == nil && p.Precedes(end), err
}

// Precedes reports whether p is known to be end or an earlier position of its history. end must be
// the last known position of p's term. A leader writes each index only once in its term, so it is
// enough that the same leader has reached p's index.
func (p Position) Precedes(end Position) bool {
	return p.Index == end.Index && p.Digest == end.Digest || p.Index < end.Index && p.Origin != 0 && p.Origin == end.Origin
}
