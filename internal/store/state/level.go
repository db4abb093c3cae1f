package state

import (
	"encoding/binary"
	"fmt"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// Feature levels. A command is refused while the cluster is below the command's level.
const (
	FirstLevel uint32 = 1
	MaxLevel   uint32 = 7 // the highest level that this build knows

	// StaticLevel is the first level of a cluster that is created with --initial-cluster. There each initial member creates the first
	// state by itself. One of them may run an earlier release, and all must create the same state, so StaticLevel never changes. The
	// leader raises the level once all members have published which levels they know.
	StaticLevel uint32 = 2

	levelReads uint32 = 2 // MaxTxnRead and MaxEntryRead
	// LargeRequestLevel is the level from which on a request may be larger than limits.FirstMaxRequest: members that do not know
	// this level refuse such an entry.
	LargeRequestLevel uint32 = 3
	// RotationLevel is the level from which on the cluster's authority can be replaced: members that do not know this level would go on with
	// the former one.
	RotationLevel uint32 = 5
	// SecretLevel is the level from which on the cluster secret can be replaced: members that do not know this level have one only.
	SecretLevel uint32 = 6
	// HistoryLevel is the level from which the state keeps a digest of its history: see Position.
	HistoryLevel uint32 = 7
)

const kindRaiseLevel requestKind = 11

// RaiseLevel raises the cluster's feature level. It is refused while some member has not published that it knows Level.
type RaiseLevel struct {
	Level uint32
}

func (*RaiseLevel) kind() requestKind   { return kindRaiseLevel }
func (*RaiseLevel) level() uint32       { return FirstLevel }
func (*RaiseLevel) name() string        { return "raise feature level" }
func (*RaiseLevel) space() mvcc.SpaceID { return 0 }

func (*RaiseLevel) size() int { return 32 }

func (r *RaiseLevel) encode(b []byte) ([]byte, error) {
	return binary.AppendUvarint(b, uint64(r.Level)), nil
}

func (r *RaiseLevel) decode(d *decoder) Request {
	r.Level = d.Uvarint32()
	return r
}

func (*RaiseLevel) authorize(_ authority, who policy.Principal) (*fault.Error, error) {
	return systemOnly(&who), nil
}

func (*RaiseLevel) validate() *fault.Error { return nil }
func (*RaiseLevel) cost() int64            { return 0 }

// apply raises the feature level if every member has published that it knows the new one.
func (r *RaiseLevel) apply(a *application) (any, *fault.Error, error) {
	if r.Level <= a.cluster.level || r.Level > a.cluster.lowestLevel() {
		return nil, ErrLevelLocked, nil
	}
	if r.Level > a.m.known {
		return nil, nil, fmt.Errorf("%w: %d, this build knows %d", ErrLevelUnknown, r.Level, a.m.known)
	}
	v := a.clusterEdit()
	v.level = r.Level
	a.batch.Set(clusterKey(), clusterRow{cluster: v.cluster, level: v.level, secure: v.secure}.encode())
	a.out.Effects.Level = v.level
	return &PublishResult{Level: v.level}, nil, nil
}

// lowestLevel is the highest level that every member knows; 0 while one has not published.
func (v *clusterView) lowestLevel() uint32 {
	lowest := ^uint32(0)
	for i := range v.members {
		lowest = min(lowest, v.members[i].level)
	}
	return lowest
}

// LowestLevel returns the highest feature level that every member knows; 0 while a member has not published its own. If it is
// above FeatureLevel, RaiseLevel can raise the cluster to it.
func (m *Machine) LowestLevel() uint32 { return m.cluster.Load().lowestLevel() }

// Takes reports whether r may be proposed at the cluster's feature level.
func (m *Machine) Takes(r Request) bool { return m.FeatureLevel() >= r.level() }
