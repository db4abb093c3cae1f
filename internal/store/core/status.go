package core

import (
	"context"
	"fmt"
	"math"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Status returns the status of this member. It does not contact other members.
func (c *Core) Status(ctx context.Context, who policy.Principal) (Status, error) {
	if err := c.checkRunning(ctx); err != nil {
		return Status{}, err
	}
	if err := c.control(who, policy.StatusRead, ""); err != nil {
		return Status{}, err
	}
	raft := c.replog.Status()
	g := c.acquire()
	defer g.release()
	m := g.machine
	space := m.Space(mvcc.SpaceEtcd)
	s := Status{
		Header: Header{Cluster: m.ClusterID(), Member: c.member, Term: raft.Term, Revision: space.Revision()},
		Leader: raft.Leader, RaftIndex: max(raft.Committed, m.Applied()), AppliedIndex: m.Applied(), Learner: raft.Learner,
		DBSizeInUse: space.BytesInUse(), Quota: max(c.limits.QuotaBytes, 0), FeatureLevel: m.FeatureLevel(), Alarms: m.Alarms(),
		CASize: m.Space(mvcc.SpaceCA).Bytes(), Refusals: m.Refusals(), ReadOnly: m.ReadOnly(), AlarmCauses: m.AlarmCauses(),
		OnDemand: c.quota.onDemand, ClearsQuota: c.quota.clears,
	}
	for _, id := range mvcc.Spaces() {
		s.SpaceSizes[id] = m.Space(id).BytesInUse()
	}
	var err error
	if s.Upgrade, err = c.Levels.planned(m); err != nil {
		return Status{}, err
	}
	s.Reclaimable = c.quota.reclaimable(m, c.clock(), math.MaxInt64)
	// Include data that is only in memory, because this size is compared with the quota.
	s.DBSize = max(m.Engine().DiskBytes(), space.Bytes())
	if raft.Leader == 0 {
		s.Errors = append(s.Errors, "etcdserver: no leader")
	}
	for _, a := range s.Alarms {
		s.Errors = append(s.Errors, fmt.Sprintf("memberID:%d alarm:%s ", a.Member, alarmName(a.Kind)))
	}
	return s, nil
}

// Examine calls f with this member's state machine. Examine is for internal use by the member and
// does not check permissions. After Close, the state contains every acknowledged write and receives
// no further writes.
func (c *Core) Examine(f func(*state.Machine) error) error {
	g := c.acquire()
	defer g.release()
	return f(g.machine)
}

// Storage returns the metrics of the storage engine and of one space. Storage is for internal use
// by the member and does not check permissions.
func (c *Core) Storage(space mvcc.SpaceID) (storage.Metrics, mvcc.Metrics) {
	g := c.acquire()
	defer g.release()
	return g.machine.Engine().Metrics(), g.machine.Space(space).Metrics()
}

// ConsulKVCount returns the number of entries in Consul's KV store. Like Storage, it checks no
// permissions.
func (c *Core) ConsulKVCount() int64 {
	g := c.acquire()
	defer g.release()
	return g.machine.Space(mvcc.SpaceConsulKV).Keys()
}

// Downgrade handles etcd's downgrade calls. It always fails, because this build has no etcd version
// to downgrade to.
func (c *Core) Downgrade(ctx context.Context, who policy.Principal, action DowngradeAction, version string) error {
	if err := c.checkRunning(ctx); err != nil {
		return err
	}
	if err := c.control(who, policy.Downgrade, ""); err != nil {
		return err
	}
	switch action {
	case DowngradeCancel:
		return ErrNoDowngrade
	case DowngradeValidate, DowngradeEnable:
		if !isVersion(version) {
			return ErrDowngradeFormat
		}
		return ErrDowngradeTarget
	}
	return ErrNotSupported
}

// isVersion reports whether s has the form X.Y or X.Y.Z, with decimal numbers.
func isVersion(s string) bool {
	dots, digits := 0, 0
	for _, r := range s {
		switch {
		case r == '.' && digits > 0:
			dots, digits = dots+1, 0
		case r >= '0' && r <= '9':
			digits++
		default:
			return false
		}
	}
	return digits > 0 && (dots == 1 || dots == 2)
}

// Health runs one health check and returns nil if it passes.
func (c *Core) Health(ctx context.Context, check HealthCheck) error {
	if err := c.checkRunning(ctx); err != nil {
		return err
	}
	probe := RangeRequest{Space: mvcc.SpaceEtcd, Query: mvcc.Query{
		Span: storage.Span{Start: []byte{0}}, Limit: 1, KeysOnly: true, NoCount: true,
	}}
	switch check {
	case HealthAlarms, HealthCorruption:
		g := c.acquire()
		defer g.release()
		if g.machine.HasAlarm(state.AlarmCorrupt) {
			return state.ErrCorrupt
		}
		if check == HealthAlarms && g.machine.HasAlarm(state.AlarmNoSpace) {
			return state.ErrNoSpace
		}
		return nil
	case HealthLeader:
		if c.replog.Status().Leader == 0 {
			return ErrNoLeader
		}
		return nil
	case HealthNonLearner:
		if c.replog.Status().Learner {
			return fault.ErrLearner
		}
		return nil
	case HealthSerializable:
		probe.Serializable = true
		_, err := c.Range(ctx, c.system, probe)
		return err
	case HealthLinearizable:
		if c.replog.Status().Leader == 0 {
			return ErrNoLeader // linearize would wait for a leader
		}
		if err := c.linearize(ctx); err != nil { // called directly because checkRead rejects linearizable reads on a learner
			return err
		}
		probe.Serializable = true
		_, err := c.Range(ctx, c.system, probe)
		return err
	}
	return ErrNotSupported
}
