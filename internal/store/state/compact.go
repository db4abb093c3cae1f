package state

import (
	"encoding/binary"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

const kindCompact requestKind = 4

// Compact makes revisions below Revision unreadable.
type Compact struct {
	Space    mvcc.SpaceID
	Revision int64
}

// CompactResult is the result of Compact. It holds the space's current revision.
type CompactResult struct {
	Revision int64
}

func (*Compact) kind() requestKind     { return kindCompact }
func (*Compact) level() uint32         { return FirstLevel }
func (*Compact) name() string          { return "compact" }
func (r *Compact) space() mvcc.SpaceID { return r.Space }

func (*Compact) size() int { return 32 }

func (r *Compact) encode(b []byte) ([]byte, error) {
	return binary.AppendVarint(append(b, byte(r.Space)), r.Revision), nil
}

func (r *Compact) decode(d *decoder) Request {
	r.Space, r.Revision = mvcc.SpaceID(d.Byte()), d.Varint()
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
	w := a.writer(r.Space)
	if err := w.Compact(r.Revision); err != nil {
		f, err := refusal(err)
		return nil, f, err
	}
	a.out.Effects.Compacted = append(a.out.Effects.Compacted, Compaction{Space: r.Space, Revision: r.Revision})
	return &CompactResult{Revision: w.Revision()}, nil, nil
}
