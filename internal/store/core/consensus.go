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

// consensus is Core's view of Raft: the log's status, the current leader, and calls to other
// members.
type consensus struct {
	*common
	leadership
	replog     Log
	peers      Peers
	lastStatus atomic.Pointer[replica.Status] // Raft status at the last tick; recent enough for per-request checks
	observeMu  sync.Mutex                     // held by observe so that an older status never overwrites a newer status
	clocks     []leaderClock
	ticks      atomic.Int64 // number of Tick calls (ten per second unless idle)
	stopped    atomic.Bool  // Close was called
	readOnly   atomic.Bool  // the cluster is read-only, so leases and sessions neither expire nor are renewed
}

// leaderClock is a clock that runs only on the leader.
type leaderClock interface {
	// follow starts the clock when this member becomes the leader and stops it when the member
	// steps down.
	follow(leads bool, term uint64, now time.Time)
	// limit keeps timers that are due after horizon from expiring. Zero removes the limit.
	limit(horizon time.Time)
	// reload makes the clock reread its timers after the state machine has been replaced.
	reload()
}

// NoLeaderSince returns the time since which this member has had no leader. ok is false if the
// member currently has a leader.
func (c *consensus) NoLeaderSince() (since time.Time, ok bool) {
	s := c.replog.Status()
	return s.NoLeaderSince, s.Leader == 0
}

// Learner reports whether this member is a learner. A restarted voter briefly appears to be a
// learner while replaying entries that precede its promotion. The cached Raft status is therefore
// used only if it reports a voter.
func (c *consensus) Learner() bool {
	return c.lastStatus.Load().Learner && c.observe(c.clock()).Learner
}

// observe reads the Raft status and starts or stops the leader-only clocks.
func (c *consensus) observe(now time.Time) replica.Status {
	c.observeMu.Lock()
	defer c.observeMu.Unlock()
	s := c.replog.Status()
	c.lastStatus.Store(&s)
	for _, clock := range c.clocks {
		clock.follow(s.Self && !c.readOnly.Load(), s.Term, now) // a restarted clock resets every TTL
	}
	return s
}

// onLeader runs local if this member is the leader, and otherwise calls method on the leader. While
// no leader is reachable, onLeader retries at every tick until the request times out. Because of
// these retries, the call must be idempotent.
func (c *consensus) onLeader(ctx context.Context, method string, payload []byte, local func() ([]byte, error)) ([]byte, error) {
	return c.untilAnswered(ctx, func(tenure context.Context, s *replica.Status) ([]byte, error) {
		switch {
		case s.Self:
			return local()
		case s.Leader == 0 || s.Leader == c.member:
			return nil, ErrNoLeader
		}
		return c.callLeader(ctx, tenure, s.Leader, method, payload)
	})
}

// untilAnswered repeats try at every tick while it fails because of a missing or changing leader.
func (c *consensus) untilAnswered(ctx context.Context, try func(tenure context.Context, s *replica.Status) ([]byte, error)) ([]byte, error) {
	start := c.clock()
	for {
		if err := c.checkRunning(ctx); err != nil {
			return nil, err
		}
		tick, tenure := c.leadership.next(), c.currentTenure()
		s := c.observe(c.clock())
		answer, err := try(tenure, &s)
		if err == nil || !retriable(err) {
			return answer, err
		}
		if c.clock().Sub(start) >= c.timeout {
			return nil, c.timeoutError(start, false)
		}
		select {
		case <-tick:
		case <-tenure.Done():
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// callLeader calls the leader. It stops waiting when the tenure ends, because a frozen leader
// neither responds nor closes its connections.
func (c *consensus) callLeader(ctx, tenure context.Context, leader uint64, method string, payload []byte) ([]byte, error) {
	call, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(tenure, cancel)()
	answer, err := c.peers.Call(call, leader, method, payload)
	if errors.Is(err, context.Canceled) && ctx.Err() == nil {
		err = replica.ErrLeaderChanged
	}
	return answer, err
}

// timeoutError returns etcd's error for a request that began at start and has timed out. The lost
// parameter indicates that the outcome of the request is unknown.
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

// checkRunning returns ErrStopped if Close has been called, and the context's error if ctx is done.
func (c *consensus) checkRunning(ctx context.Context) error {
	if c.stopped.Load() {
		return ErrStopped
	}
	return ctx.Err()
}

// checkState fails fast while this member cannot apply entries because its state is corrupt, so
// that clients try another member instead of waiting.
func (c *consensus) checkState() error {
	if c.lastStatus.Load().Stalled {
		return errStateCorrupt
	}
	return nil
}

func retriable(err error) bool {
	for _, again := range []error{ErrNoLeader, ErrNotLeader, errLeaderBusy, replica.ErrUnreachable, replica.ErrLeaderChanged, replica.ErrDropped} {
		if errors.Is(err, again) {
			return true
		}
	}
	return false
}

// fromPeer rejects a call on the peer port unless the caller is a member.
func fromPeer(from policy.Principal) error {
	if from.Kind() != policy.Member {
		return state.ErrPermissionDenied
	}
	return nil
}
