package member

import (
	"net"
	"sync"
	"time"
)

// A member dials an unreachable peer about once per second. These limits tell its attempts from a
// single probe.
const (
	foreignPeerAttempts = 5
	foreignPeerDuration = 10 * time.Second
	foreignPeerSilence  = 20 * time.Second // ends a series of attempts
)

// ForeignPeers tracks the attempts of another cluster's members to connect to this member as their
// peer. The attempts are not authenticated, so they must cause nothing but a report.
type ForeignPeers struct {
	mu          sync.Mutex
	first, last time.Time
	attempts    int
	host        string
}

// Note records an attempt from the address remote.
func (s *ForeignPeers) Note(remote string, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if now.Sub(s.last).Abs() > foreignPeerSilence {
		s.first, s.attempts = now, 0
	}
	s.last, s.attempts, s.host = now, s.attempts+1, remote
	if host, _, err := net.SplitHostPort(remote); err == nil {
		s.host = host
	}
}

// Persistent reports whether the attempts keep coming, and returns the host of the latest attempt.
func (s *ForeignPeers) Persistent(now time.Time) (host string, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.host, s.attempts >= foreignPeerAttempts && s.last.Sub(s.first) >= foreignPeerDuration && now.Sub(s.last).Abs() <= foreignPeerSilence
}
