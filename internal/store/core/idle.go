package core

import (
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/base/wait"
)

// IdlePeriod is the longest permitted interval between two calls of Tick while a Core is idle.
const IdlePeriod = time.Second

// minIdleProgress is the shortest interval between watch progress notifications that lets a Core
// become idle. The random jitter of such an interval is several times longer than IdlePeriod.
const minIdleProgress = time.Minute

// The states of an activity.
const (
	active int32 = iota // something has happened since the last call of Idle
	quiet               // nothing has happened since the last call of Idle
	idle                // like quiet, and the caller of Tick is waiting for wake
)

// activity records the events that can create work for Tick.
type activity struct {
	state atomic.Int32
	wake  chan struct{} // capacity 1
}

// note records an event. The caller must already have made the event's work visible to Tick.
func (a *activity) note() {
	if a.state.Load() != active && a.state.Swap(active) == idle {
		wait.Signal(a.wake)
	}
}

// Idle returns nil if Tick must be called at the usual rate. Otherwise no deadline depends on Tick,
// and the next call may be delayed by up to IdlePeriod, or until the returned channel receives.
// Only the caller of Tick may call Idle, directly after Tick.
//
// Only the sole member of a cluster becomes idle, because other members must observe elections.
// Starting a request does not end the idle state: its timeout is longer than IdlePeriod, so a later
// call finds the request before the timeout.
func (c *Core) Idle(now time.Time) <-chan struct{} {
	a := &c.activity
	if a.state.Swap(quiet) == active || c.needsTicks(now) || !a.state.CompareAndSwap(quiet, idle) {
		return nil
	}
	return a.wake
}

// needsTicks reports whether calling Tick less often could delay anything that a client observes.
func (c *Core) needsTicks(now time.Time) bool {
	if s := c.lastStatus.Load(); !s.Self || len(s.Peers) > 0 || s.Stalled || c.stopped.Load() {
		return true
	}
	soon := now.Add(2 * IdlePeriod)
	for i := range c.compactors {
		if k := &c.compactors[i]; !k.nextAt.IsZero() && k.nextAt.Before(soon) {
			return true
		}
	}
	g := c.acquire()
	level, members := g.machine.FeatureLevel(), len(g.machine.Members()) // the status may predate a new member
	g.release()
	return members > 1 || level < c.Levels.highest || c.opt.ProgressInterval < minIdleProgress || c.opt.TokenTTL/4 < 2*IdlePeriod ||
		c.Busy() || c.Lookups.pending() ||
		c.Leases.lessor.pending() || c.Sessions.expiry.pending() ||
		c.Janitor.sweepPending.Load() || c.accessView().ExpiryDue(soon.UnixMilli())
}

// Busy reports whether a write or a linearizable read is waiting for Raft.
func (c *Core) Busy() bool {
	return c.proposals.pending() || c.readRounds.pending() || c.confirmations.pending()
}

// pending reports whether a request is unanswered.
func (p *proposals) pending() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.bytes > 0
}

// pending reports whether a round is running.
func (r *readRounds) pending() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.running
}

// pending reports whether a blocked lookup is waiting for its deadline.
func (l *Lookups) pending() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.deadlines.timers) > 0
}

// pending reports whether the clock has a timer, or has yet to load its timers.
func (c *expiryClock[K, V]) pending() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.leads && (!c.loaded || len(c.timers) > 0)
}
