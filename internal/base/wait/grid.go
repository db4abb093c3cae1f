package wait

import "time"

// Grid aligns periodic timers, so that timers whose periods are multiples of each other expire
// together. Waking an idle process costs more CPU time than most periodic work does.
type Grid struct{ origin time.Time }

// NewGrid returns a grid whose periods begin now.
func NewGrid() Grid { return Grid{time.Now()} }

// Count returns the number of periods that have ended.
func (g Grid) Count(period time.Duration) int64 { return int64(time.Since(g.origin) / period) }

// Next returns a channel that receives when the current period ends.
func (g Grid) Next(period time.Duration) <-chan time.Time {
	return time.After(period - time.Since(g.origin)%period)
}
