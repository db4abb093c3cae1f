package core

import (
	"time"

	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// Tick drives all time-based work: timeouts, leases, tokens, progress notifications, the quota and
// compaction. A single loop calls it several times per election timeout, except while the Core is
// idle (see Idle). It does not block.
func (c *Core) Tick(now time.Time) {
	c.ticks.Add(1)
	g := c.acquire()
	c.readOnly.Store(g.machine.ReadOnly() != nil)
	g.release()
	s := c.observe(now)
	// Notify waiting callers last, so that they observe the results of this tick.
	defer c.leadership.ticked(c.leadership.isLost(now, &s, c.election))
	c.expireProposals()
	c.readRounds.expire(now)
	c.confirmations.expire(now)
	backlog := c.replog.Backlog() // unlike the status, it is current while a sole voter applies on the Raft loop
	horizon := c.lag.tick(now, backlog.Applied, max(backlog.Committed, s.Committed), gracePeriod(c.election))
	for _, clock := range c.clocks {
		clock.limit(horizon)
	}
	c.Pins.expire(now)
	c.Logins.tick(now)
	c.Lookups.tick(now)
	for _, space := range mvcc.Spaces() {
		c.hubs[space].Tick(now)
	}
	if c.stopped.Load() {
		return
	}
	if c.Janitor.sweepPending.Load() || c.Checksums.interval > 0 {
		wait.Signal(c.Janitor.wake)
	}
	c.Access.tick(now, s.Self)
	c.Alarms.tickQuota(now)
	c.Alarms.tickQuotaRoom(now, s.Self)
	c.Alarms.tickDisk(now)
	if c.Alarms.reclaimDue(now) {
		c.Janitor.sweepSoon()
	}
	for i := range c.compactors {
		c.compactors[i].sample(now, s.Self)
	}
	if s.Self {
		c.Leases.tick(now)
		c.Sessions.tick(now)
		c.pacer.tick(&s)
		c.Levels.tick(now)
		c.progress.tick(now, &s)
	}
}
