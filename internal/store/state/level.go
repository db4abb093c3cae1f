package state

import (
	"encoding/binary"
	"fmt"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Feature levels. A command is rejected while the cluster's level is below the command's level.
const (
	FirstLevel uint32 = 1
	MaxLevel   uint32 = 13 // the highest level that this build supports

	// StaticLevel is the initial feature level of a cluster created with --initial-cluster. Each
	// initial member creates the initial state independently. StaticLevel must never change,
	// because members running different releases must create the same initial state. The leader
	// raises the level once all members have published their supported levels.
	StaticLevel uint32 = 2

	levelReads uint32 = 2 // first level that enforces MaxTxnRead and MaxEntryRead
	// LargeRequestLevel is the first level at which a request may be larger than
	// limits.FirstMaxRequest. Members that do not support LargeRequestLevel reject entries that
	// contain a larger request.
	LargeRequestLevel uint32 = 3
	// RotationLevel is the first level at which the cluster CA can be rotated. Members that do not
	// support this level would continue to use the previous CA.
	RotationLevel uint32 = 5
	// SecretLevel is the first level at which the cluster secret can be rotated. Members that do
	// not support this level can hold only one secret.
	SecretLevel uint32 = 6
	// HistoryLevel is the first level at which the state keeps a digest of its history. See
	// Position.
	HistoryLevel uint32 = 7
	// AccessLevel is the first level with subjects and Consul's ACLs. Members that do not support
	// this level cannot decode a principal that has an ACL token.
	AccessLevel uint32 = 8
	// SealLevel is the first level at which a member may rotate the keys of its data directory.
	// Releases that do not support this level cannot open the directory afterward.
	SealLevel uint32 = 8
	// LargeValueLevel is the first level at which large values are stored apart from their
	// metadata. Members that do not support this level cannot read such rows.
	LargeValueLevel uint32 = 9
	// AgentLevel is the first level at which the gossip keyring and the ACL policy are replicated
	// state. Members that do not support this level would ignore both records.
	AgentLevel uint32 = 10
	// EarlyElectionLevel is the first level at which followers replace a failed leader before the
	// election timeout. Members that do not support this level give sessions no grace period.
	EarlyElectionLevel uint32 = 10
	// ResendLevel is the first level at which a member may propose a batch twice. Releases that do
	// not support this level would apply both copies when they restore a backup up to a revision.
	ResendLevel uint32 = 10
	// GuardedWritableLevel is the first level with SetReadOnly.Guarded.
	GuardedWritableLevel uint32 = 10
	// BatchedCallLevel is the first level at which a follower forwards renewals and lease reads in
	// batches. Members that do not support this level do not serve those calls.
	BatchedCallLevel uint32 = 11
	// WithdrawLevel is the first level at which every server records that a revoked Consul node has
	// returned with a certificate file. A node that was revoked earlier may have done so unnoticed.
	WithdrawLevel uint32 = 11
	// BucketKMSLevel allows a backup schedule whose destination requests SSE-KMS.
	BucketKMSLevel uint32 = 11
	// LifetimeLevel is the first level at which CRLs omit certificates that expired long ago, and
	// named CAs are extended automatically.
	LifetimeLevel uint32 = 11
	// PasswordLevel allows the requests of policy.NewPasswordClient.
	PasswordLevel uint32 = 11
	// CutoffLevel is the first level at which every member refuses the unrecorded certificates of a
	// revoked name.
	CutoffLevel uint32 = 11
	// RevocationLevel is the first level at which every member records the first deletion of a token,
	// and a ConsulRestore honors the overflow of revocations.
	RevocationLevel uint32 = 11
	// QuotaLevel is the first level at which every member enforces the quotas of prefixes.
	QuotaLevel uint32 = 12
	// MemberHealthLevel is the first level at which no leader mistakes a member without gossip for a
	// node that has disappeared from gossip.
	MemberHealthLevel uint32 = 12
	// SubjectConsulLevel is the first level at which a subject cannot evade a rule for a service by
	// another spelling, or end a session that holds keys which it may not write.
	SubjectConsulLevel uint32 = 13
	// AdvanceLevel is the first level with AdvanceRevisions.
	AdvanceLevel uint32 = 13
	// GuardedCompactLevel is the first level with Compact.Guarded.
	GuardedCompactLevel uint32 = 13
)

const kindRaiseLevel requestKind = 11

// RaiseLevel raises the cluster's feature level. The request is rejected unless every member has
// published support for Level.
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

func (*RaiseLevel) authorize(_ authorizer, who policy.Principal) (*fault.Error, error) {
	return systemOnly(&who), nil
}

func (*RaiseLevel) validate() *fault.Error { return nil }
func (*RaiseLevel) cost() int64            { return 0 }

// apply raises the feature level if every member has published support for the new level.
func (r *RaiseLevel) apply(a *application) (any, *fault.Error, error) {
	if r.Level <= a.cluster.level || r.Level > a.cluster.lowestLevel() {
		return nil, ErrLevelLocked, nil
	}
	if r.Level > a.m.maxLevel {
		return nil, nil, fmt.Errorf("%w: the cluster is at level %d, but this build supports only level %d", ErrLevelUnknown, r.Level, a.m.maxLevel)
	}
	if err := prepareEngine(a.m.engine, r.Level); err != nil {
		return nil, nil, err
	}
	v := a.clusterEdit()
	v.level = r.Level
	a.batch.Set(clusterKey(), clusterRow{cluster: v.cluster, level: v.level, secure: v.secure}.encode())
	a.out.Effects.Level = v.level
	return &PublishResult{Level: v.level}, nil, nil
}

// prepareEngine enables the features of the storage engine that a cluster at level may use.
func prepareEngine(e *storage.Engine, level uint32) error {
	if level < LargeValueLevel {
		return nil
	}
	return e.SeparateValues()
}

// lowestLevel returns the highest level that all members support, or 0 if a member has not
// published its level.
func (v *clusterView) lowestLevel() uint32 {
	lowest := ^uint32(0)
	for i := range v.members {
		lowest = min(lowest, v.members[i].level)
	}
	return lowest
}

// LowestLevel returns the highest feature level that all members support, or 0 if a member has not
// published its level. The result is the highest level that RaiseLevel accepts.
func (m *Machine) LowestLevel() uint32 { return m.cluster.Load().lowestLevel() }

// Supports reports whether the cluster's feature level allows r to be proposed.
func (m *Machine) Supports(r Request) bool { return m.FeatureLevel() >= r.level() }
