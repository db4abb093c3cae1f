package core

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/base/diskspace"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// Alarms is the part of Core that lists, raises and clears alarms; callers reach it as Core.Alarms.
// It raises this member's NOSPACE alarm when the quota is exceeded or the disk is full.
type Alarms struct {
	*base
	freeDisk func() (int64, error) // if nil, no alarm is raised for a full disk
	diskSize func() int64          // may be nil
	absent   func() []state.Member // returns the members that are not connected

	// The following fields are used only by Tick.
	quotaAt     time.Time // earliest time to propose another quota alarm
	roomAt      time.Time // earliest time to propose clearing a quota alarm again
	diskCheckAt time.Time // time of the next disk check
	reclaimAt   time.Time // earliest time to request another defragmentation
	full        bool      // this process has inherited NOSPACE, or raised it without a cause, and will clear it
	clearing    bool      // clearing was proposed; full stays set in case the proposal is lost
	failed      bool      // the last disk check failed

	short     atomic.Bool // NOSPACE is raised, and this member has too little space to clear it
	inherited atomic.Bool // set by any goroutine if NOSPACE was raised before the last restart
	cleared   atomic.Bool // set by the applier when the alarm has been cleared
}

// Alarms lists the alarms that match filter. A member ID of 0 matches all members, and AlarmNone
// matches all kinds.
func (a *Alarms) Alarms(ctx context.Context, who policy.Principal, filter state.Alarm) ([]state.Alarm, error) {
	if err := a.checkRead(ctx, false); err != nil {
		return nil, err
	}
	if err := a.control(who, policy.AlarmList, ""); err != nil {
		return nil, err
	}
	g := a.acquire()
	defer g.release()
	var list []state.Alarm
	for _, alarm := range g.machine.Alarms() {
		if (filter.Member == 0 || alarm.Member == filter.Member) && (filter.Kind == state.AlarmNone || alarm.Kind == filter.Kind) {
			list = append(list, alarm)
		}
	}
	return list, nil
}

// ChangeAlarm raises or clears an alarm and returns the alarms that it changed.
func (a *Alarms) ChangeAlarm(ctx context.Context, who policy.Principal, r state.AlarmChange) ([]state.Alarm, error) {
	if err := a.recordControl(who, &r, fmt.Sprintf("%s member %x", alarmName(r.Kind), r.Member)); err != nil {
		return nil, err
	}
	res, err := call[*state.AlarmResult](a.base, ctx, who, &r)
	if err != nil {
		return nil, err
	}
	return res.Alarms, nil
}

// noSpace returns the request that raises a member's NOSPACE alarm. The request has the cause if the
// feature level allows it.
func noSpace(m *state.Machine, member uint64, cause state.AlarmCause) *state.AlarmChange {
	if m.FeatureLevel() < state.AlarmCauseLevel {
		cause = 0
	}
	return &state.AlarmChange{Member: member, Kind: state.AlarmNoSpace, Raise: true, Cause: cause}
}

// tickQuota raises NOSPACE when the applied data exceeds the quota. It also adds that cause to this
// member's alarm for a full disk, so that the alarm outlasts the lack of disk space.
func (a *Alarms) tickQuota(now time.Time) {
	g := a.acquire()
	defer g.release()
	m := g.machine
	if a.limits.QuotaBytes < 0 || a.quota.counted(m) <= a.limits.QuotaBytes {
		return
	}
	raised := m.HasAlarm(state.AlarmNoSpace) && m.AlarmCauses()[a.member] != state.CauseDisk
	if raised || now.Before(a.quotaAt) || m.Applied() == 0 {
		return
	}
	a.quotaAt = now.Add(a.timeout)
	a.proposeInternal(noSpace(m, a.member, state.CauseQuota), a.logFailure("the NOSPACE alarm for an exceeded quota"))
}

// tickQuotaRoom removes the quota as a cause of NOSPACE once the store has room again. Quotas can differ
// between members, so each member decides on its own alarm. The leader also decides for the members
// that are absent, whose alarms would otherwise stop all writes until they return.
func (a *Alarms) tickQuotaRoom(now time.Time, leads bool) {
	if !a.quota.clears || now.Before(a.roomAt) {
		return
	}
	g := a.acquire()
	causes, size := g.machine.AlarmCauses(), a.quota.counted(g.machine)
	g.release()
	if len(causes) == 0 || a.limits.QuotaBytes >= 0 && size > a.limits.quotaClearLevel() {
		return
	}

	members := []uint64{a.member}
	if leads {
		for _, m := range a.absent() {
			members = append(members, m.ID)
		}
	}
	for _, id := range members {
		if causes[id]&state.CauseQuota == 0 {
			continue
		}
		a.log.Info("the store is below its quota again", "bytes", size, "quota", a.limits.QuotaBytes)
		a.roomAt = now.Add(time.Second)
		change := &state.AlarmChange{Member: id, Kind: state.AlarmNoSpace, Cause: state.CauseQuota}
		a.proposeInternal(change, a.logFailure("clearing the NOSPACE alarm"))
	}
}

// inherit takes ownership of a NOSPACE alarm that this member raised before it restarted. inherit
// is called once all proposals from before the restart have been applied. Whatever its cause, the
// alarm is cleared as soon as the disk has space and the data fits into the quota, which the restart
// may have raised.
func (a *Alarms) inherit() {
	g := a.acquire()
	defer g.release()
	if slices.Contains(g.machine.Alarms(), state.Alarm{Member: a.member, Kind: state.AlarmNoSpace}) {
		a.inherited.Store(true)
	}
}

const (
	// diskInterval is how often free disk space is checked. Within diskMargin of the reserve, it is
	// checked on every tick, because writes can use up the reserve in a second.
	diskInterval = time.Second
	diskMargin   = 1 << 30
	// reclaimInterval is how often a member with a full disk looks for space to reclaim.
	reclaimInterval = 30 * time.Second
)

// reclaimDue reports whether the janitor should try to free disk space without a new compaction.
func (a *Alarms) reclaimDue(now time.Time) bool {
	if !a.short.Load() || now.Before(a.reclaimAt) {
		return false
	}
	a.reclaimAt = now.Add(reclaimInterval)
	return true
}

// tickDisk raises NOSPACE while the disk still has space for a compaction, its output tables and
// the Raft log. When the free space reaches diskspace.ClearLevel, tickDisk removes that cause, which
// clears the alarm unless it has another cause. The alarm is never cleared while the quota is
// exceeded.
func (a *Alarms) tickDisk(now time.Time) {
	if a.cleared.Swap(false) {
		a.full, a.clearing = false, false
	}
	if a.freeDisk == nil || a.limits.ReserveBytes < 0 || now.Before(a.diskCheckAt) {
		return
	}
	a.diskCheckAt = now.Add(diskInterval - diskInterval/20) // do not miss the tick after diskInterval because of jitter
	free, err := a.freeDisk()
	if err != nil {
		if !a.failed {
			a.log.Warn("failed to determine free disk space", "error", err)
		}
		a.failed = true
		return
	}
	a.failed = false
	var size int64
	if a.diskSize != nil {
		size = a.diskSize()
	}
	enough := free >= diskspace.ClearLevel(a.limits.ReserveBytes, size)
	if a.inherited.Swap(false) {
		a.full = true
	}
	g := a.acquire()
	defer g.release()
	alarm := state.Alarm{Member: a.member, Kind: state.AlarmNoSpace}
	raise, causes := noSpace(g.machine, a.member, state.CauseDisk), g.machine.AlarmCauses()[a.member]
	raised, recorded := causes != 0, causes&cmp.Or(raise.Cause, state.CauseUnknown) != 0
	within := a.limits.QuotaBytes < 0 || a.quota.counted(g.machine) <= a.limits.QuotaBytes
	a.short.Store(!enough && g.machine.HasAlarm(state.AlarmNoSpace))
	if !recorded && free-diskMargin < a.limits.ReserveBytes {
		a.diskCheckAt = now
	}
	switch {
	case free < a.limits.ReserveBytes && !recorded && g.machine.Applied() > 0:
		a.log.Warn("the disk is nearly full; writes are rejected until space is freed", "free", free, "reserve", a.limits.ReserveBytes)
		a.short.Store(true)
		a.full, a.clearing, a.diskCheckAt = raise.Cause == 0 || a.full && raised, false, now.Add(a.timeout)
		a.proposeInternal(raise, a.logFailure("the NOSPACE alarm for a full disk"))
	case a.full && raised && within && enough:
		a.log.Info(freedMessage(state.CauseDisk), "free", free)
		a.clearing, a.diskCheckAt = true, now.Add(a.timeout)
		logFailure := a.logFailure("clearing the NOSPACE alarm")
		a.proposeInternal(&state.AlarmChange{Alarm: alarm}, func(r state.Result) {
			a.cleared.Store(r.Err == nil)
			logFailure(r)
		})
	case causes&state.CauseDisk != 0 && enough && (within || causes != state.CauseDisk): // or else tickQuota comes first
		a.log.Info(freedMessage(causes), "free", free)
		a.diskCheckAt = now.Add(a.timeout)
		a.proposeInternal(&state.AlarmChange{Alarm: alarm, Cause: state.CauseDisk}, a.logFailure("clearing the NOSPACE alarm"))
	case a.clearing && !raised: // the alarm was cleared, but the response was lost
		a.full, a.clearing = false, false
	}
}

func freedMessage(causes state.AlarmCause) string {
	if causes != state.CauseDisk {
		return "disk space has been freed, but the NOSPACE alarm has another cause"
	}
	return "disk space has been freed; writes are accepted again"
}

// checkQuota rejects a request that would grow SpaceEtcd beyond the quota, unless history can give way.
// checkQuota also raises the NOSPACE alarm so that all members enforce the quota.
func (b *base) checkQuota(ctx context.Context, r state.Request, cost int64) error {
	if state.SpaceOf(r) != mvcc.SpaceEtcd || b.limits.QuotaBytes < 0 {
		return nil
	}
	var size int64
	err := b.confirmRefusal(ctx, func() error {
		g := b.acquire()
		defer g.release()
		if size = g.machine.Space(mvcc.SpaceEtcd).Bytes(); g.machine.HasAlarm(state.AlarmNoSpace) {
			return state.ErrNoSpace
		}
		return nil
	})
	if err != nil {
		return err
	}
	if size+cost <= b.limits.QuotaBytes {
		return nil
	}
	if b.quota.onDemand {
		if err := makeStoreRoom(b, ctx, cost); !errors.Is(err, errKeysFillStore) {
			return err
		}
	}

	g := b.acquire()
	size = b.quota.counted(g.machine)
	alarm := noSpace(g.machine, b.member, state.CauseQuota)
	g.release()
	if b.quota.clears && size <= b.limits.quotaClearLevel() {
		return state.ErrNoSpace // The alarm would only stop smaller writes until the next tick.
	}

	b.log.Warn("the storage quota is exceeded", "bytes", size, "quota", b.limits.QuotaBytes)
	if _, err := b.propose(ctx, b.system, alarm); err != nil {
		b.log.Warn("failed to raise the NOSPACE alarm", "error", err)
	}
	return state.ErrNoSpace
}
