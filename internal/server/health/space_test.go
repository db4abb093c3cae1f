package health

import (
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/state"
)

func TestDiskAlarmHintNamesTheLevelThatClearsIt(t *testing.T) {
	t.Parallel()
	for size, level := range map[int64]string{0: "256", 256: "144", 400: "200", 4096: "256"} {
		a := assessment{Status: new(admintypes.Status), remedies: ctlRemedies("", ""), reports: map[string]*memberReport{"1": {FreeDisk: 100, TotalDisk: size, Reserve: 128}}}
		_, hint := a.noSpace("1", state.CauseDisk)
		if !strings.Contains(hint, "when "+level+" B are free") || !strings.Contains(hint, "ctl compact") {
			t.Errorf("size %d: %s", size, hint)
		}
	}
}

func TestProblemsOfSpace(t *testing.T) {
	t.Parallel()
	const mib = 1 << 20
	for name, test := range map[string]struct {
		used, free, total int64 // in MiB; the quota is 100 and the reserve is 128
		causes            state.AlarmCause
		want              []string
	}{
		"at 80% of the quota":    {80, 256, 4096, 0, nil},
		"above 80%":              {81, 256, 4096, 0, []string{"store-fills: the store uses 81.0 MiB, which is 81% of its quota of 100.0 MiB"}},
		"near the reserve":       {0, 255, 4096, 0, []string{"disk-fills: the disk of 0000000000000001 has 255.0 MiB free"}},
		"small volume":           {0, 150, 256, 0, nil},
		"unknown free space":     {0, -1, 0, 0, nil},
		"quota alarm, low disk":  {99, 200, 4096, state.CauseQuota, []string{"no-space: alarm NOSPACE: the store uses 99.0 MiB", "disk-fills"}},
		"quota alarm, compacted": {10, 256, 4096, state.CauseQuota, []string{"no-space: alarm NOSPACE: the store reached the quota"}},
		"both causes":            {101, 100, 4096, state.CauseQuota | state.CauseDisk, []string{"no-space: alarm NOSPACE: the disk of", "store-fills"}},
		"alarm without a cause":  {0, 100, 4096, state.CauseUnknown, []string{"no-space: alarm NOSPACE: the disk of"}},
	} {
		id := admintypes.HexID(1)
		a := assessment{
			Status:  &admintypes.Status{SizeInUse: test.used * mib, Quota: 100 * mib, Members: []admintypes.StatusMember{{ID: id}}},
			reports: map[string]*memberReport{id: {FreeDisk: test.free * mib, TotalDisk: test.total * mib, Reserve: 128 * mib}},
			largest: 3 * mib, remedies: ctlRemedies("", ""),
		}
		if test.causes != 0 {
			a.own.Alarms, a.own.AlarmCauses = []state.Alarm{{Member: 1, Kind: state.AlarmNoSpace}}, map[uint64]state.AlarmCause{1: test.causes}
		}
		a.assessAlarms()
		a.assessSpace()
		matches := func(n admintypes.StatusNeed, want string) bool {
			return strings.HasPrefix(n.Reason+": "+n.What, want) && strings.Contains(n.Remedy, "`holdfast top --by prefix`")
		}
		if !slices.EqualFunc(a.Needs, test.want, matches) {
			t.Errorf("%s: the problems are %+v, want %q with remedies that name `holdfast top`", name, a.Needs, test.want)
		}
	}
}

// TestReserve: the report contains the reserve in force, also if none is configured.
func TestReserve(t *testing.T) {
	t.Parallel()
	c := config.Server()
	for set, want := range map[userfile.Size]int64{0: 128 << 20, 5: 5, -1: -1} {
		if c.Limits.ReserveBytes = set; member.ReserveOf(c) != want {
			t.Errorf("%d: %d, want %d", set, member.ReserveOf(c), want)
		}
	}
}
