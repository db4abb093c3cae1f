package rebuild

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
		"clock behind":            {restored + 9, now.Add(-time.Hour), restored + 1_000_000_009},
		"clock not set":           {7, time.Unix(0, 0), 1_000_000_007},
	} {
		if got := unusedRevision(c.revision, c.now); got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}
