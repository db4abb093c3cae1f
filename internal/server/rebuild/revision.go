package rebuild

import "time"

// unusedRevision returns the revision at which a cluster starts if it is created from a copy with
// the given revision. Clients may have seen later revisions of the original cluster, and of any
// cluster that was restored from it before. Such a cluster may have left no trace, so only the clock
// can order it.
func unusedRevision(revision int64, now time.Time) int64 {
	// No cluster sustains a write for every tick. A faster tick or an earlier epoch would soon exceed
	// the 14 digits that Lua clients print exactly.
	const tick = 10 * time.Microsecond
	epoch := time.Date(2026, time.January, 1, 0, 0, 0, 0, time.UTC)
	ticks := int64(now.Sub(epoch) / tick)
	if ticks > revision {
		return ticks
	}
	// A clock is or was wrong, or an admin has raised the revision. Count from a round number, which
	// is the same for neighboring copies, so that the clock still separates their restores.
	const block = 1_000_000_000_000
	if ticks < 0 {
		ticks = ticks%block + block
	}
	return (revision/block+2)*block + ticks
}
