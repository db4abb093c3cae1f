package wait

import "time"

// Elapsed is like now.Sub(since), but also counts a step of the wall clock in either direction, and the
// time for which the host was suspended. Use it to schedule work that depends on dates, such as renewals.
func Elapsed(since, now time.Time) time.Duration {
	return max(now.Sub(since), now.Round(0).Sub(since).Abs())
}
