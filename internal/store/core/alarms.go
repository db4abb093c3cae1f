package core

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// Alarms lists and changes alarms, and raises the one of this member for a lack of space: because the quota is used up, or the disk is full.
type Alarms struct {
	*base
	freeDisk func() (int64, error) // nil: no alarm is raised for a full disk

	// Only for Tick.
	quotaAt  time.Time // no alarm for the quota is proposed before
	lookAt   time.Time // time of the next check of the disk
	full     bool      // this run has raised NOSPACE because of the disk, and clears it itself
	clearing bool      // clearing the alarm was proposed; the proposal may be lost, so full stays set until the alarm is cleared
	failed   bool      // the last check failed

	inherited atomic.Bool // set by any goroutine: an earlier run of this member raised NOSPACE
	cleared   atomic.Bool // set by the applier: the alarm was cleared
}

// Alarms lists the alarms of a member (0: all) of a kind (AlarmNone: any).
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

// tickQuota raises NOSPACE when the applied data is larger than the quota.
func (a *Alarms) tickQuota(now time.Time) {
	g := a.acquire()
	defer g.release()
	m := g.machine
	if a.limits.QuotaBytes < 0 || m.Space(mvcc.SpaceEtcd).Bytes() <= a.limits.QuotaBytes || m.HasAlarm(state.AlarmNoSpace) {
		return
	}
	if now.Before(a.quotaAt) || m.Applied() == 0 {
		return
	}
	a.quotaAt = now.Add(a.timeout)
	a.proposeInternal(&state.AlarmChange{Alarm: state.Alarm{Member: a.member, Kind: state.AlarmNoSpace}, Raise: true}, a.logFailure("the alarm for a full space"))
}

// inherit is called once everything is applied that earlier runs of this member have proposed. If this member then has a NOSPACE alarm,
// it is treated as an alarm for a full disk. Otherwise a member that stopped with a full disk would leave an alarm that nobody clears. An
// alarm for the quota stays as long as the quota is used up.
func (a *Alarms) inherit() {
	g := a.acquire()
	defer g.release()
	if slices.Contains(g.machine.Alarms(), state.Alarm{Member: a.member, Kind: state.AlarmNoSpace}) {
		a.inherited.Store(true)
	}
}

// diskInterval is how often the free space is checked.
const diskInterval = time.Second

// tickDisk raises NOSPACE early enough that a compaction, its tables and the log still fit on the disk. It clears its alarm once twice
// the reserve is free, unless the quota is used up too.
func (a *Alarms) tickDisk(now time.Time) {
	if a.cleared.Swap(false) {
		a.full, a.clearing = false, false
	}
	if a.freeDisk == nil || a.limits.ReserveBytes < 0 || now.Before(a.lookAt) {
		return
	}
	a.lookAt = now.Add(diskInterval)
	free, err := a.freeDisk()
	if err != nil {
		if !a.failed {
			a.log.Warn("the free space of the disk cannot be determined", "error", err)
		}
		a.failed = true
		return
	}
	a.failed = false
	if a.inherited.Swap(false) {
		a.full = true
	}
	g := a.acquire()
	defer g.release()
	alarm := state.Alarm{Member: a.member, Kind: state.AlarmNoSpace}
	raised := slices.Contains(g.machine.Alarms(), alarm)
	within := a.limits.QuotaBytes < 0 || g.machine.Space(mvcc.SpaceEtcd).Bytes() <= a.limits.QuotaBytes
	switch {
	case free < a.limits.ReserveBytes && !raised && g.machine.Applied() > 0:
		a.log.Warn("the disk is nearly full: writes are refused until there is room again", "free", free, "reserve", a.limits.ReserveBytes)
		a.full, a.clearing, a.lookAt = true, false, now.Add(a.timeout)
		a.proposeInternal(&state.AlarmChange{Alarm: alarm, Raise: true}, a.logFailure("the alarm for a full disk"))
	case a.full && raised && within && free >= 2*a.limits.ReserveBytes:
		a.log.Info("the disk has room again: writes are accepted", "free", free)
		a.clearing, a.lookAt = true, now.Add(a.timeout)
		logFailure := a.logFailure("the end of the alarm for a full disk")
		a.proposeInternal(&state.AlarmChange{Alarm: alarm}, func(r state.Result) {
			a.cleared.Store(r.Err == nil)
			logFailure(r)
		})
	case a.clearing && !raised: // the alarm was cleared, but the answer was lost
		a.full, a.clearing = false, false
	}
}
