package core

import (
	"time"

	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// Header identifies the responding member and the state that the response is based on.
type Header struct {
	Cluster, Member, Term uint64
	Revision              int64
}

// RangeRequest is a read of one space.
type RangeRequest struct {
	Space        mvcc.SpaceID
	Query        mvcc.Query
	Serializable bool // read this member's applied state without contacting the cluster
	Continues    bool // continues a chunked range whose first chunk was already audited
}

// LeaseInfo describes a lease. TTL is -1 if the lease does not exist.
type LeaseInfo struct {
	ID      int64
	Granted int64 // granted TTL in seconds
	TTL     int64 // remaining TTL in seconds
	Keys    [][]byte
}

// Status describes one member.
type Status struct {
	Header       Header
	Leader       uint64
	RaftIndex    uint64
	AppliedIndex uint64
	Learner      bool
	DBSize       int64                       // bytes on disk
	DBSizeInUse  int64                       // logical bytes of SpaceEtcd
	CASize       int64                       // logical bytes of SpaceCA
	SpaceSizes   [mvcc.SpaceSystem + 1]int64 // logical bytes of each space
	Quota        int64
	Reclaimable  int64 // the part of DBSizeInUse that gives way to writes
	OnDemand     bool  // see AutoCompaction.OnDemand
	ClearsQuota  bool  // see Options.ClearQuotaAlarm
	FeatureLevel uint32
	Upgrade      Upgrade
	Alarms       []state.Alarm
	AlarmCauses  map[uint64]state.AlarmCause // of the NOSPACE alarms, by member
	Errors       []string                    // in etcd's format
	Refusals     state.Refusals
	ReadOnly     *state.ReadOnly // nil if the cluster accepts writes
}

// HashResult is a hash of a space at a revision.
type HashResult struct {
	Header          Header
	Hash            uint32
	HashRevision    int64
	CompactRevision int64
}

// HealthCheck is the name of a check behind /health, /livez and /readyz.
type HealthCheck string

// The health checks.
const (
	HealthAlarms       HealthCheck = "alarms"
	HealthLeader       HealthCheck = "leader"
	HealthCorruption   HealthCheck = "data_corruption"
	HealthSerializable HealthCheck = "serializable_read"
	HealthLinearizable HealthCheck = "linearizable_read"
	HealthNonLearner   HealthCheck = "non_learner"
)

// DowngradeAction is the action of an etcd downgrade request.
type DowngradeAction uint8

// The downgrade actions.
const (
	DowngradeValidate DowngradeAction = iota
	DowngradeEnable
	DowngradeCancel
)

// Clock returns the current wall clock time with a monotonic reading. It is injected so that tests
// can control time.
type Clock func() time.Time
