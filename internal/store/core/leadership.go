package core

import (
	"slices"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/store/replica"
)

// lostAfter is after how many election timeouts without a leader the streams end that require one.
const lostAfter = 3

// unheardAfter is after how many election timeouts without a connection to the leader a member behaves as if there were none. With a
// firewall that blocks one direction, the member may still know the leader but receive no new entries, and waiting lookups would never
// wake.
const unheardAfter = 10

// leadership wakes callers that wait for the next tick, or for a long time without a leader.
type leadership struct {
	mu         sync.Mutex
	tick       chan struct{} // closed by the next Tick; nil while nobody waits
	lost       chan struct{} // closed while there has been no leader for lostAfter election timeouts
	lostClosed bool          // lost is closed

	unreachableSince time.Time // only for Tick: since when this member has no connection to the leader; zero: it has one
}

func (l *leadership) setup() { l.lost = make(chan struct{}) }

// next returns a channel that the next Tick closes.
func (l *leadership) next() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.tick == nil {
		l.tick = make(chan struct{})
	}
	return l.tick
}

// isLost reports whether streams that require a leader have to end.
func (l *leadership) isLost(now time.Time, s *replica.Status, election time.Duration) bool {
	if s.Leader == 0 {
		l.unreachableSince = time.Time{}
		return !s.NoLeaderSince.IsZero() && now.Sub(s.NoLeaderSince) >= lostAfter*election
	}
	if reachesLeader(s) {
		l.unreachableSince = time.Time{}
		return false
	}
	if l.unreachableSince.IsZero() {
		l.unreachableSince = now
	}
	return now.Sub(l.unreachableSince) >= unheardAfter*election
}

// reachesLeader reports whether there is a leader and this member is connected to it, or leads.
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

// LeaderLost returns a channel that is closed when there has been no leader for three election timeouts, or no connection to it for
// ten. Call it again for each stream: when a leader is found again, a new channel replaces the closed one.
func (l *leadership) LeaderLost() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.lost
}
