package wait

import (
	"math"
	"testing"
	"time"
)

func TestBackoffDelay(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		backoff Backoff
		n       int
		want    time.Duration
	}{
		{Backoff{3, 25}, -1, 3},
		{Backoff{3, 25}, 0, 3},
		{Backoff{3, 25}, 1, 6},
		{Backoff{3, 25}, 3, 24},
		{Backoff{3, 25}, 4, 25},
		{Backoff{3, 24}, 3, 24},
		{Backoff{3, 23}, 3, 23},
		{Backoff{30, 25}, 0, 25},
		{Backoff{time.Second, math.MaxInt64}, 34, math.MaxInt64}, // The shift would overflow.
		{Backoff{time.Second, time.Hour}, math.MaxInt, time.Hour},
	} {
		if got := c.backoff.Delay(c.n); got != c.want {
			t.Errorf("%+v.Delay(%d) = %v, want %v", c.backoff, c.n, got, c.want)
		}
	}
}

func TestBackoffJitterCoversUpperHalf(t *testing.T) {
	t.Parallel()
	b := Backoff{First: 100 * time.Millisecond, Limit: time.Second}
	for n := range 6 {
		lowest := b.Jittered(n, func(int) int { return 0 })
		highest := b.Jittered(n, func(bound int) int { return bound - 1 })
		if d := b.Delay(n); lowest != d/2 || highest != d-1 {
			t.Errorf("a delay of %v is jittered between %v and %v", d, lowest, highest)
		}
	}
}
