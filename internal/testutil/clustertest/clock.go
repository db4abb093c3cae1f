package clustertest

import (
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// Clock is the wall clock of all programs of a cluster. It runs at the normal speed, and a test can
// step it. Timers are not affected.
type Clock struct {
	t      testkit.TB
	file   string
	offset atomic.Int64
}

// UseClock makes the hosts of c run LabBinary with a Clock that starts at the given time. Call it
// before any host starts.
func (c *Cluster) UseClock(start time.Time) *Clock {
	c.t.Helper()
	c.clock = &Clock{t: c.t, file: c.Path("clock")}
	c.clock.Step(time.Until(start))
	return c.clock
}

// Now returns the time that the programs see.
func (k *Clock) Now() time.Time { return time.Now().Add(time.Duration(k.offset.Load())).Round(0) }

// Step moves the clock by d.
func (k *Clock) Step(d time.Duration) {
	k.t.Helper()
	testkit.Check(k.t, os.WriteFile(k.file+".new", fmt.Append(nil, k.offset.Add(int64(d))), 0o600))
	testkit.Check(k.t, os.Rename(k.file+".new", k.file)) // an empty file would mean the real time
}
