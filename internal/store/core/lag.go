package core

import (
	"sync/atomic"
	"time"
)

const (
	// minLag is how long entries must have waited for delayed renewals to be likely. It is longer than
	// two ticks.
	minLag = 250 * time.Millisecond
	// maxLagSamples bounds the memory of a member that applies nothing.
	maxLagSamples = 1024
)

// applyLag tracks how far in time the applier is behind the commit index. While it is behind, a
// renewal can be delayed before it reaches its timer: by a login, by a permission or token that is
// not applied yet, or behind another request of its client. Timers therefore follow the applier's
// time instead of the clock. A dead holder's lease expires later by the lag, and by up to one grace
// period in which the delayed renewals arrive.
type applyLag struct {
	behind  atomic.Bool // the entries that were committed at an earlier tick are not all applied
	samples []lagSample // oldest first; used only by Tick
}

// lagSample is a tick at which committed entries were not applied.
type lagSample struct {
	at    time.Time
	index uint64    // the commit index
	until time.Time // when the sample ends; zero while index is not applied
}

// tick returns the time up to which timers may expire, or zero if they follow the clock.
func (l *applyLag) tick(now time.Time, applied, committed uint64, grace time.Duration) (horizon time.Time) {
	for i := 0; i < len(l.samples) && l.samples[i].index <= applied; i++ {
		if s := &l.samples[i]; s.until.IsZero() {
			if s.until = now; now.Sub(s.at) >= minLag {
				s.until = now.Add(min(now.Sub(s.at), grace))
			}
		}
	}
	for len(l.samples) > 0 && !l.samples[0].until.IsZero() && !now.Before(l.samples[0].until) {
		l.samples = l.samples[1:]
	}
	n, sampled := len(l.samples), applied
	if n > 0 {
		horizon, sampled = l.samples[0].at, max(applied, l.samples[n-1].index)
	}
	l.behind.Store(sampled > applied)
	switch {
	case committed <= sampled:
	case n < maxLagSamples:
		l.samples = append(l.samples, lagSample{at: now, index: committed})
	default:
		l.samples[n-1].index, l.samples[n-1].until = committed, time.Time{}
	}
	return horizon
}
