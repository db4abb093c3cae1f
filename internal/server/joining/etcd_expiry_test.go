package joining

import (
	"testing"
	"time"
)

func TestOnlyHealthyServiceCounts(t *testing.T) {
	t.Parallel()
	var meter serviceMeter
	now := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	for _, step := range []struct {
		name          string
		healthy       bool
		elapsed, want time.Duration
	}{
		{"start", true, time.Hour, 0},
		{"service", true, time.Minute, time.Minute},
		{"problem", false, time.Minute, 0},
		{"recovery", true, time.Minute, 0},
		{"jump ahead", true, 30 * 24 * time.Hour, time.Minute},
		{"jump back", true, -time.Hour, 0},
	} {
		now = now.Add(step.elapsed)
		if got := meter.sample(step.healthy, now); got != step.want {
			t.Errorf("%s: counted %v, want %v", step.name, got, step.want)
		}
	}
}
