package core

import (
	"context"
	"slices"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/store/replica"
)

// noLeaderTimeouts is the number of election timeouts without a leader after which streams that
// require a leader are closed.
const noLeaderTimeouts = 3

// unreachableLeaderTimeouts is the number of election timeouts without a connection to the leader
// after which a member behaves as if there were no leader. If a firewall blocks one direction, the
// member may still know the leader but receive no new entries, and blocked lookups would never wake
// up.
const unreachableLeaderTimeouts = 10

// leadership notifies callers of the next tick and of a prolonged loss of the leader.
type leadership struct {
	activity activity

	mu         sync.Mutex
	tick       chan struct{}   // closed by the next Tick; nil if there are no waiters
	lost       chan struct{}   // closed once there has been no leader for noLeaderTimeouts election timeouts
	term       uint64          // term of the last known leader
	termSince  time.Time       // when this member learned of that leader
	tenure     context.Context // canceled when the next leader is known
	endTenure  context.CancelFunc
	lostClosed bool // whether lost is closed

	unreachableSince time.Time // when the connection to the leader was lost, or zero; used only by Tick
}

func (l *leadership) setup() {
	l.lost, l.activity.wake = make(chan struct{}), make(chan struct{}, 1)
	l.tenure, l.endTenure = context.WithCancel(context.Background())
}

// LeaderChanged implements replica.Options.OnLeader. It does nothing while there is no leader,
// because the previous leader may still respond.
func (c *consensus) LeaderChanged(to replica.Leadership) {
	l, now := &c.leadership, c.clock()
	l.mu.Lock()
	defer l.mu.Unlock()
	if to.Leader != 0 && to.Term != l.term {
		l.endTenure()
		l.term, l.termSince = to.Term, now
		l.tenure, l.endTenure = context.WithCancel(context.Background())
	}
}

// currentTenure returns a context that is canceled when the next leader is known.
func (l *leadership) currentTenure() context.Context {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.tenure
}

// next returns a channel that the next Tick closes.
func (l *leadership) next() <-chan struct{} {
	defer l.activity.note()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.tick == nil {
		l.tick = make(chan struct{})
	}
	return l.tick
}

// isLost reports whether streams that require a leader must be closed.
func (l *leadership) isLost(now time.Time, s *replica.Status, election time.Duration) bool {
	if s.Leader == 0 {
		l.unreachableSince = time.Time{}
		return !s.NoLeaderSince.IsZero() && now.Sub(s.NoLeaderSince) >= noLeaderTimeouts*election
	}
	if reachesLeader(s) {
		l.unreachableSince = time.Time{}
		return false
	}
	if l.unreachableSince.IsZero() {
		l.unreachableSince = now
	}
	return now.Sub(l.unreachableSince) >= unreachableLeaderTimeouts*election
}

// reachesLeader reports whether this member is the leader or is connected to the leader.
func reachesLeader(s *replica.Status) bool {
	if s.Leader == 0 || s.Self {
		return s.Self
	}
	return !slices.ContainsFunc(s.Peers, func(p replica.PeerStatus) bool { return p.ID == s.Leader && p.ActiveSince.IsZero() })
}

func (l *leadership) ticked(lost bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.tick != nil {
		close(l.tick)
		l.tick = nil
	}
	switch {
	case lost && !l.lostClosed:
		l.lostClosed = true
		close(l.lost)
	case !lost && l.lostClosed:
		l.lostClosed = false
		l.lost = make(chan struct{})
	}
}

// LeaderLost returns a channel that is closed after three election timeouts without a leader, or
// after ten election timeouts without a connection to the leader. Call LeaderLost for each new
// stream, because the closed channel is replaced when a leader is available again.
func (l *leadership) LeaderLost() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.lost
}
