package state

import (
	"testing"
	"time"
)

func TestUnusedRevision(t *testing.T) {
	t.Parallel()
	now := time.Date(2027, time.January, 1, 0, 0, 0, 0, time.UTC)
	const restored = 365 * 86400 * 100_000
	for name, c := range map[string]struct {
		revision int64
		now      time.Time
		want     int64
	}{
		"first restore":           {5000, now, restored},
		"again, an earlier state": {7, now.Add(time.Minute), restored + 6_000_000},
		"of the restored cluster": {restored + 9, now.Add(time.Minute), restored + 6_000_000},
		"clock behind":            {restored + 9, now.Add(-time.Minute), 5e12 + restored - 6_000_000},
		"clock not set":           {7, time.Unix(0, 0), 2_277_440_000_000},
	} {
		if got := UnusedRevision(c.revision, c.now.UnixMicro()); got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}

func TestSecondRestoreWithWrongClockUsesNewRevisions(t *testing.T) {
	t.Parallel()
	now := time.Date(2027, time.January, 1, 0, 0, 0, 0, time.UTC)
	const writes = 100_000_000 // between the two backups
	for name, c := range map[string]struct {
		revision int64
		now      time.Time
	}{
		"clock was ahead": {UnusedRevision(7, now.AddDate(10, 0, 0).UnixMicro()), now},
		"clock behind":    {UnusedRevision(7, now.UnixMicro()), now.AddDate(0, -6, 0)},
		"clock not set":   {7, time.Unix(0, 0)},
		"raised revision": {1 << 60, now},
	} {
		first := UnusedRevision(c.revision+writes, c.now.UnixMicro())
		second := UnusedRevision(c.revision, c.now.Add(time.Minute).UnixMicro())
		if first < c.revision+writes+1e9 || second < first+1e6 {
			t.Errorf("%s: the restores start at %d and %d, too close to revision %d or to each other", name, first, second, c.revision)
		}
	}
}
