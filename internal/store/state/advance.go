package state

import (
	"encoding/binary"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

const kindAdvanceRevisions requestKind = 20

// AdvanceRevisions moves each space that clients can watch to its UnusedRevision, and compacts it
// there. It follows a forced recovery: clients may have seen revisions that were lost, and their
// watches would otherwise skip the events that reuse those revisions.
type AdvanceRevisions struct {
	Time int64 // of the recovery, in Unix microseconds
}

func (*AdvanceRevisions) kind() requestKind   { return kindAdvanceRevisions }
func (*AdvanceRevisions) level() uint32       { return AdvanceLevel }
func (*AdvanceRevisions) name() string        { return "advance revisions" }
func (*AdvanceRevisions) space() mvcc.SpaceID { return 0 }

func (*AdvanceRevisions) size() int { return 32 }

func (r *AdvanceRevisions) encode(b []byte) ([]byte, error) {
	return binary.AppendVarint(b, r.Time), nil
}

func (r *AdvanceRevisions) decode(d *decoder) Request {
	r.Time = d.Varint()
	return r
}

func (*AdvanceRevisions) authorize(_ authorizer, who policy.Principal) (*fault.Error, error) {
	return systemOnly(&who), nil
}

func (*AdvanceRevisions) validate() *fault.Error { return nil }
func (*AdvanceRevisions) cost() int64            { return 0 }

func (r *AdvanceRevisions) apply(a *application) (any, *fault.Error, error) {
	for _, id := range [...]mvcc.SpaceID{mvcc.SpaceEtcd, mvcc.SpaceConsulKV, mvcc.SpaceCatalog} {
		w := a.writer(id)
		revision := UnusedRevision(w.Revision(), r.Time)
		if revision <= w.Revision() {
			continue // An admin has raised the revision so far that it would overflow.
		}

		w.Advance(revision)
		a.out.Effects.Advanced = append(a.out.Effects.Advanced, id)
		a.out.Effects.Compacted = append(a.out.Effects.Compacted, Compaction{Space: id, Revision: revision})
	}
	return &CompactResult{Revision: a.revision(mvcc.SpaceEtcd)}, nil, nil
}

// UnusedRevision returns the revision at which a cluster continues if it is created from a copy with
// the given revision, at a time in Unix microseconds. Clients may have seen later revisions of the
// original cluster, and of any cluster that was created from it before. Such a cluster may have left
// no trace, so only the clock can order it.
//
// AdvanceRevisions makes the result part of the log format.
func UnusedRevision(revision, time int64) int64 {
	// No cluster sustains a write for every tick. A faster tick or an earlier epoch would soon exceed
	// the 14 digits that Lua clients print exactly.
	const tick = 10
	const epoch = 1_767_225_600_000_000 // 2026-01-01 UTC
	ticks := (time - epoch) / tick
	if ticks > revision {
		return ticks
	}

	// A clock is or was wrong, or an admin has raised the revision. Count from a round number, which
	// is the same for neighboring copies, so that the clock still separates their restores.
	const block = 1_000_000_000_000
	if ticks < 0 {
		ticks = ticks%block + block
	}
	return (revision/block+2)*block + ticks
}
