package core

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
)

// consensus is how core sees the log: its status, who leads, and calls to the other members.
type consensus struct {
	*common
	leadership
	replog  Log
	peers   Peers
	seen    atomic.Pointer[replica.Status] // the log's status at the last tick: new enough for the checks in every request
	seeing  sync.Mutex                     // held by observe, so that an older status never takes the place of a newer one
	clocks  []leaderClock
	ticks   atomic.Int64 // calls of Tick, ten a second
	stopped atomic.Bool  // Close was called
	frozen  atomic.Bool  // the cluster is read-only: leases and sessions neither end nor are renewed
}

// leaderClock is a clock that runs on the leader only.
type leaderClock interface {
	// follow starts the clock when this member becomes the leader, and stops it afterwards.
	follow(leads bool, term uint64, now time.Time)
	// reload makes the clock read everything again, because the machine was replaced.
	reload()
}

// NoLeaderSince returns since when this member knows no leader; ok is false while it knows one.
func (c *consensus) NoLeaderSince() (since time.Time, ok bool) {
	s := c.replog.Status()
	return s.NoLeaderSince, s.Leader == 0
}

// Learner reports whether this member is a learner. A voter that has started again was one for a moment, if its log was written before its
// promotion: so the status of the last tick counts only if it says that this member votes.
func (c *consensus) Learner() bool { return c.seen.Load().Learner && c.observe(c.clock()).Learner }

// observe reads the log's status, and starts or stops the clocks that only a leader has.
func (c *consensus) observe(now time.Time) replica.Status {
	c.seeing.Lock()
	defer c.seeing.Unlock()
	s := c.replog.Status()
	c.seen.Store(&s)
	for _, clock := range c.clocks {
		clock.follow(s.Self && !c.frozen.Load(), s.Term, now) // a clock that starts again gives everybody the whole time
	}
	return s
}

// onLeader runs local if this member leads; otherwise it calls method on the leader. While there is no leader or it cannot be reached,
// onLeader tries again at every tick until the request times out. So it is only for idempotent calls.
func (c *consensus) onLeader(ctx context.Context, method string, payload []byte, local func() ([]byte, error)) ([]byte, error) {
	start := c.clock()
	for {
		if err := c.checkRunning(ctx); err != nil {
			return nil, err
		}
		tick := c.leadership.next()
		s := c.observe(c.clock())
		var answer []byte
		var err error
		switch {
		case s.Self:
			answer, err = local()
		case s.Leader == 0 || s.Leader == c.member:
			err = ErrNoLeader
		default:
			answer, err = c.peers.Call(ctx, s.Leader, method, payload)
		}
		if err == nil || !retriable(err) {
			return answer, err
		}
		if c.clock().Sub(start) >= c.timeout {
			return nil, c.timeoutError(start, false)
		}
		select {
		case <-tick:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// timeoutError returns etcd's error for a request that started at start and has timed out. lost is set if it is unknown whether the log
// will apply it.
func (c *consensus) timeoutError(start time.Time, lost bool) error {
	s := c.replog.Status()
	if lost || !s.LeaderSince.IsZero() && start.Before(s.LeaderSince) && start.After(s.LeaderSince.Add(-2*c.election)) {
		return ErrTimeoutLeaderFail
	}
	if s.Leader != 0 && !s.Self {
		for _, p := range s.Peers {
			if p.ID == s.Leader && (p.ActiveSince.IsZero() || p.ActiveSince.After(start)) {
				return ErrTimeoutConnection
			}
		}
	}
	return ErrTimeout
}

// checkRunning returns ErrStopped once Close has been called, and the context's error if it has ended.
func (c *consensus) checkRunning(ctx context.Context) error {
	if c.stopped.Load() {
		return ErrStopped
	}
	return ctx.Err()
}

// checkState refuses at once what would wait for a state that cannot be applied to: clients ask another member then.
func (c *consensus) checkState() error {
	if c.seen.Load().Stalled {
		return errStateDamaged
	}
	return nil
}

func retriable(err error) bool {
	for _, again := range []error{ErrNoLeader, ErrNotLeader, replica.ErrUnreachable, replica.ErrLeaderChanged, replica.ErrDropped} {
		if errors.Is(err, again) {
			return true
		}
	}
	return false
}

// fromPeer refuses calls over the peer port unless the caller is a member.
func fromPeer(from policy.Principal) error {
	if from.Kind() != policy.Member {
		return state.ErrPermissionDenied
	}
	return nil
}
