package state

import (
	"encoding/binary"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

const (
	kindCompact        requestKind = 4
	kindGuardedCompact requestKind = 21
)

// HoldsKey is the key in SpaceSystem that lists the revisions which running undos need. The machine
// does not interpret its value.
const HoldsKey = "undo-holds"

// ErrHoldsChanged rejects a guarded Compact.
var ErrHoldsChanged = fault.New(fault.Conflict, "an undo may need the history that this compaction would discard")

// Compact makes revisions below Revision unreadable.
type Compact struct {
	Space    mvcc.SpaceID
	Revision int64

	// Guarded rejects the request unless HoldsKey was last written at the revision Holds, which is 0 if
	// the key does not exist. An automatic compaction therefore cannot overtake the start of an undo.
	Guarded bool
	Holds   int64
}

// CompactResult is the result of Compact. It holds the space's current revision.
type CompactResult struct {
	Revision int64
}

func (r *Compact) kind() requestKind {
	if r.Guarded {
		return kindGuardedCompact
	}
	return kindCompact
}

func (r *Compact) level() uint32 {
	if r.Guarded {
		return GuardedCompactLevel
	}
	return FirstLevel
}

func (*Compact) name() string          { return "compact" }
func (r *Compact) space() mvcc.SpaceID { return r.Space }

func (*Compact) size() int { return 32 }

func (r *Compact) encode(b []byte) ([]byte, error) {
	b = binary.AppendVarint(append(b, byte(r.Space)), r.Revision)
	if r.Guarded {
		b = binary.AppendVarint(b, r.Holds)
	}
	return b, nil
}

func (r *Compact) decode(d *decoder) Request {
	r.Space, r.Revision = mvcc.SpaceID(d.Byte()), d.Varint()
	if r.Guarded {
		r.Holds = d.Varint()
	}
	return r
}

func (r *Compact) authorize(a authorizer, who policy.Principal) (*fault.Error, error) {
	if r.Space == mvcc.SpaceEtcd {
		return a.control(&who, policy.CompactSpace), nil
	}
	return a.internal(&who), nil
}

func (r *Compact) validate() *fault.Error { return checkSpace(r.Space) }
func (*Compact) cost() int64              { return 0 }

func (r *Compact) apply(a *application) (any, *fault.Error, error) {
	if r.Guarded {
		holds, _, err := a.writer(mvcc.SpaceSystem).Get([]byte(HoldsKey), false)
		if err != nil {
			return nil, nil, err
		}
		if holds.ModRevision != r.Holds {
			return nil, ErrHoldsChanged, nil
		}
	}

	w := a.writer(r.Space)
	if err := w.Compact(r.Revision); err != nil {
		f, err := refusal(err)
		return nil, f, err
	}
	a.out.Effects.Compacted = append(a.out.Effects.Compacted, Compaction{Space: r.Space, Revision: r.Revision})
	return &CompactResult{Revision: w.Revision()}, nil, nil
}
