package state

import (
	"cmp"
	"encoding/binary"
	"maps"
	"slices"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

const kindAlarmChange requestKind = 9

// AlarmCauseLevel is the first level at which a NOSPACE alarm has causes, and at which changes of
// health are recorded during that alarm.
const AlarmCauseLevel uint32 = 12

// AlarmKind is the type of a replicated alarm.
type AlarmKind uint8

const (
	AlarmNone AlarmKind = iota // matches any kind in a query
	AlarmNoSpace
	AlarmCorrupt
)

// Alarm is an alarm raised for one member.
type Alarm struct {
	Member uint64
	Kind   AlarmKind
}

// AlarmCause is a set of reasons for the NOSPACE alarm of one member.
type AlarmCause uint8

const (
	CauseQuota   AlarmCause = 1 << iota // stops only the writes to SpaceEtcd
	CauseDisk                           // the member's disk is full
	CauseUnknown                        // raised by a client or below AlarmCauseLevel; treated like CauseDisk
)

// AlarmChange raises or clears an alarm. If Raise is false and Member is 0, the alarm is cleared on
// every member.
type AlarmChange struct {
	Alarm
	Raise bool
	// Cause is CauseQuota, CauseDisk or 0. If it is set, the request adds or removes only that cause
	// of Member's NOSPACE alarm. The alarm ends with its last cause.
	Cause AlarmCause
}

// AlarmResult is the result of AlarmChange. It lists the alarms that were raised or cleared,
// including an alarm that was already raised.
type AlarmResult struct {
	Alarms []Alarm
}

func (*AlarmChange) kind() requestKind   { return kindAlarmChange }
func (*AlarmChange) name() string        { return "alarm change" }
func (*AlarmChange) space() mvcc.SpaceID { return 0 }

func (*AlarmChange) size() int { return 32 }

func (r *AlarmChange) level() uint32 {
	if r.Cause != 0 {
		return AlarmCauseLevel
	}
	return FirstLevel
}

func (r *AlarmChange) encode(b []byte) ([]byte, error) {
	b = append(b, wire.Flag(r.Raise, 1)|wire.Flag(r.Cause != 0, 2), byte(r.Kind))
	b = binary.BigEndian.AppendUint64(b, r.Member)
	if r.Cause != 0 {
		b = append(b, byte(r.Cause))
	}
	return b, nil
}

func (r *AlarmChange) decode(d *decoder) Request {
	flags := d.Flags(1 | 2)
	r.Raise, r.Kind, r.Member = flags&1 != 0, AlarmKind(d.Byte()), d.Fixed64()
	if flags&2 != 0 {
		if r.Cause = AlarmCause(d.Byte()); r.Cause == 0 {
			d.Fail()
		}
	}
	return r
}

func (r *AlarmChange) authorize(a authorizer, who policy.Principal) (*fault.Error, error) {
	if r.Cause != 0 {
		return systemOnly(&who), nil
	}
	if !r.Raise && r.Kind == AlarmNoSpace { // AlarmNone would also clear CORRUPT
		return a.control(&who, policy.DisarmNoSpace), nil
	}
	return a.control(&who, policy.AlarmSet), nil
}

func (r *AlarmChange) validate() *fault.Error {
	if r.Kind > AlarmCorrupt || r.Cause > CauseDisk || r.Cause != 0 && r.Kind != AlarmNoSpace {
		return ErrMalformed
	}
	return nil
}

func (*AlarmChange) cost() int64 { return 0 }

// apply raises an alarm or clears the matching alarms. When clearing, AlarmNone matches any kind
// and member 0 matches every member.
func (r *AlarmChange) apply(a *application) (any, *fault.Error, error) {
	causes := a.cluster.causes[r.Member]
	if !r.Raise && r.Cause != 0 && (causes != r.Cause || r.Member == 0) {
		if rest := causes &^ r.Cause; rest != 0 {
			a.setCauses(r.Alarm, rest)
		}
		return &AlarmResult{}, nil, nil
	}
	if !r.Raise {
		return &AlarmResult{Alarms: a.clearAlarms(func(alarm Alarm) bool {
			return (r.Kind == AlarmNone || alarm.Kind == r.Kind) && (r.Member == 0 || alarm.Member == r.Member)
		})}, nil, nil
	}
	if r.Kind == AlarmNone {
		return &AlarmResult{}, nil, nil
	}
	at, found := slices.BinarySearchFunc(a.cluster.alarms, r.Alarm, compareAlarms)
	if !found {
		v := a.clusterEdit()
		v.alarms = slices.Insert(v.alarms, at, r.Alarm)
		a.batch.Set(alarmKey(r.Alarm), nil)
		a.out.Effects.AlarmsSet = append(a.out.Effects.AlarmsSet, r.Alarm)
		a.updateAlarmed()
	}
	if r.Kind == AlarmNoSpace {
		a.setCauses(r.Alarm, causes|cmp.Or(r.Cause, CauseUnknown))
	}
	return &AlarmResult{Alarms: []Alarm{r.Alarm}}, nil, nil
}

// editCauses returns a copy of the causes that this Apply may modify.
func (a *application) editCauses() map[uint64]AlarmCause {
	v := a.clusterEdit()
	v.causes = maps.Clone(v.causes)
	return v.causes
}

// setCauses replaces the causes of a NOSPACE alarm that is raised.
func (a *application) setCauses(alarm Alarm, causes AlarmCause) {
	a.editCauses()[alarm.Member] = causes
	var row []byte // an alarm without a known cause has the empty row of earlier levels
	if causes != CauseUnknown {
		row = []byte{rowVersion, byte(causes)}
	}
	a.batch.Set(alarmKey(alarm), row)
}

// loadAlarm adds the alarm of a row to v.
func (v *clusterView) loadAlarm(key, value []byte) error {
	d := decoder{B: key}
	alarm, causes := Alarm{Kind: AlarmKind(d.Byte()), Member: d.Fixed64()}, CauseUnknown
	if d.Done() && len(value) > 0 {
		d = rowDecoder(value)
		if causes = AlarmCause(d.Flags(byte(CauseQuota | CauseDisk | CauseUnknown))); causes == 0 {
			d.Fail()
		}
	}
	if v.alarms = append(v.alarms, alarm); alarm.Kind == AlarmNoSpace {
		v.causes[alarm.Member] = causes
	}
	return d.rowErr(tableAlarm)
}

// AlarmCauses returns the causes of the NOSPACE alarms, by member. The caller must not modify the
// map.
func (m *Machine) AlarmCauses() map[uint64]AlarmCause { return m.cluster.Load().causes }

// diskMayBeFull reports whether a NOSPACE alarm has another cause than the quota.
func (v *clusterView) diskMayBeFull() bool {
	for _, causes := range v.causes {
		if causes != CauseQuota {
			return true
		}
	}
	return false
}

func (a *application) updateAlarmed() {
	a.alarmed[AlarmNoSpace], a.alarmed[AlarmCorrupt] = a.cluster.alarmed(AlarmNoSpace), a.cluster.alarmed(AlarmCorrupt)
}

// clearAlarms clears the matching alarms and returns them.
func (a *application) clearAlarms(match func(Alarm) bool) []Alarm {
	var cleared []Alarm
	for _, alarm := range a.cluster.alarms {
		if match(alarm) {
			cleared = append(cleared, alarm)
			a.batch.Delete(alarmKey(alarm))
			if alarm.Kind == AlarmNoSpace {
				delete(a.editCauses(), alarm.Member)
			}
		}
	}
	if len(cleared) > 0 {
		v := a.clusterEdit()
		v.alarms = slices.DeleteFunc(v.alarms, match)
		a.out.Effects.AlarmsUnset = append(a.out.Effects.AlarmsUnset, cleared...)
		a.updateAlarmed()
	}
	return cleared
}

func compareAlarms(x, y Alarm) int {
	if x.Kind != y.Kind {
		return int(x.Kind) - int(y.Kind)
	}
	return cmp.Compare(x.Member, y.Member)
}

// checkAlarms rejects requests that must not run while a NOSPACE or CORRUPT alarm is raised.
// SpaceCA and SpaceSystem are exempt, because a revocation must succeed even in a corrupt cluster.
func (a *application) checkAlarms(r Request) *fault.Error {
	noSpace, corrupt := a.alarmed[AlarmNoSpace], a.alarmed[AlarmCorrupt]
	if !noSpace && !corrupt {
		return nil
	}
	_, isConsulTxn := r.(*ConsulTxn)
	switch space := r.space(); {
	case space == mvcc.SpaceCA || space == mvcc.SpaceSystem:
		return nil
	case corrupt && space != 0:
		return ErrCorrupt
	case isConsulTxn && a.cluster.level >= AlarmCauseLevel: // the catalog decides; see catalog.Batch.DiskFull
		return nil
	case noSpace && r.cost() > 0 && (space == mvcc.SpaceEtcd || a.cluster.diskMayBeFull()):
		return ErrNoSpace
	}
	return nil
}
