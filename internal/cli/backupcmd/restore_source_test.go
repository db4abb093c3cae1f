package backupcmd

import (
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/backup/backupplan"
)

func TestDescribePointInTime(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 12, 26, 15, 0, 0, 0, time.FixedZone("CET", 3600))
	want := "2026-12-26 14:55:00 CET, which is 2026-12-26 13:55:00 UTC (5m ago)"
	if got := describePointInTime(backupplan.Target{Time: now.Add(-5 * time.Minute)}, now); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
