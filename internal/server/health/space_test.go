package health

import (
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/server/member"
)

func TestDiskAlarmHintNamesTheLevelThatClearsIt(t *testing.T) {
	t.Parallel()
	for size, level := range map[int64]string{0: "256", 256: "144", 400: "200", 4096: "256"} {
		a := assessment{Status: new(admintypes.Status), remedies: ctlRemedies("", ""), reports: map[string]*memberReport{"1": {FreeDisk: 100, TotalDisk: size, Reserve: 128}}}
		_, hint := a.noSpace("1")
		if !strings.Contains(hint, "when "+level+" bytes are free") || !strings.Contains(hint, "ctl compact") {
			t.Errorf("size %d: %s", size, hint)
		}
	}
}

// TestReserve: the report contains the reserve in force, also if none is configured.
func TestReserve(t *testing.T) {
	t.Parallel()
	c := config.Server()
	for set, want := range map[int64]int64{0: 128 << 20, 5: 5, -1: -1} {
		if c.Limits.ReserveBytes = set; member.ReserveOf(c) != want {
			t.Errorf("%d: %d, want %d", set, member.ReserveOf(c), want)
		}
	}
}
