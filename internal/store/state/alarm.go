package state

import (
	"cmp"
	"encoding/binary"
	"slices"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

const kindAlarmChange requestKind = 9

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

// AlarmChange raises or clears an alarm. If Raise is false and Member is 0, the alarm is cleared on
// every member.
type AlarmChange struct {
	Alarm
	Raise bool
}

// AlarmResult is the result of AlarmChange. It lists the alarms that were raised or cleared,
// including an alarm that was already raised.
type AlarmResult struct {
	Alarms []Alarm
}

func (*AlarmChange) kind() requestKind   { return kindAlarmChange }
func (*AlarmChange) level() uint32       { return FirstLevel }
func (*AlarmChange) name() string        { return "alarm change" }
func (*AlarmChange) space() mvcc.SpaceID { return 0 }

func (*AlarmChange) size() int { return 32 }

func (r *AlarmChange) encode(b []byte) ([]byte, error) {
	b = append(b, wire.Flag(r.Raise, 1), byte(r.Kind))
	return binary.BigEndian.AppendUint64(b, r.Member), nil
}

func (r *AlarmChange) decode(d *decoder) Request {
	r.Raise = d.Flags(1) == 1
	r.Kind, r.Member = AlarmKind(d.Byte()), d.Fixed64()
	return r
}

func (*AlarmChange) authorize(a authorizer, who policy.Principal) (*fault.Error, error) {
	return a.control(&who, policy.AlarmSet), nil
}

func (r *AlarmChange) validate() *fault.Error {
	if r.Kind > AlarmCorrupt {
		return ErrMalformed
	}
	return nil
}

func (*AlarmChange) cost() int64 { return 0 }

// apply raises an alarm or clears the matching alarms. When clearing, AlarmNone matches any kind
// and member 0 matches every member.
func (r *AlarmChange) apply(a *application) (any, *fault.Error, error) {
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
	return &AlarmResult{Alarms: []Alarm{r.Alarm}}, nil, nil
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
	switch space := r.space(); {
	case space == mvcc.SpaceCA || space == mvcc.SpaceSystem:
		return nil
	case corrupt && space != 0:
		return ErrCorrupt
	case noSpace && r.cost() > 0:
		return ErrNoSpace
	}
	return nil
}
