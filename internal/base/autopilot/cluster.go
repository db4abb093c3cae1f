package autopilot

import (
	"slices"
	"time"
)

// Server is the leader's view of one member.
type Server struct {
	ID      uint64
	Name    string // empty until the member has started
	Address string // host:port of the server's RPC endpoint
	Voter   bool
	Leader  bool

	// Answered is set if the server has responded to the current leader and is still connected.
	Answered bool
	// Silent is how long the server has been missing heartbeats. The value is reset to 0 after a
	// leader change, because the new leader has no record of earlier heartbeats.
	Silent time.Duration
	// Index is the last entry that the server is known to have.
	Index uint64
	// Receiving is set while the server is connected and needs a snapshot.
	Receiving bool
	// Left is set if gossip reports that the server has left, voluntarily or by force-leave.
	Left bool

	// Healthy and StableSince are set by Assess. StableSince is the time at which Healthy last
	// changed.
	Healthy     bool
	StableSince time.Time
}

// Cluster holds all inputs to an Autopilot decision.
type Cluster struct {
	Config    Stored
	Servers   []Server
	Term      uint64
	Committed uint64
	Now       time.Time
	Election  time.Duration // the election timeout
	Expect    int           // the largest bootstrap_expect among the servers; 0 if none sets it
}

// Gossip is what the leader's agent knows about the servers from gossip.
type Gossip struct {
	Expect int      // the largest bootstrap_expect
	Left   []string // names of the servers that have left
}

// Assess sets Healthy and StableSince for all servers. The earlier argument is the result of the
// previous assessment in the same term, if any.
func (c *Cluster) Assess(earlier []Server) {
	for i := range c.Servers {
		s := &c.Servers[i]
		behind := c.Committed - min(s.Index, c.Committed)
		s.Healthy = s.Leader || s.Answered && !s.Receiving && s.Silent <= c.Config.LastContactThreshold && behind <= c.Config.MaxTrailingLogs
		s.StableSince = c.Now
		if j := slices.IndexFunc(earlier, func(e Server) bool { return e.ID == s.ID }); j >= 0 && earlier[j].Healthy == s.Healthy {
			s.StableSince = earlier[j].StableSince
		}
	}
}

// Healthy reports whether all servers are healthy.
func (c *Cluster) Healthy() bool {
	return !slices.ContainsFunc(c.Servers, func(s Server) bool { return !s.Healthy })
}

// FailureTolerance returns how many healthy voters can fail before the quorum is lost.
func (c *Cluster) FailureTolerance() int {
	healthy := c.countVoters(func(s Server) bool { return s.Healthy })
	return max(healthy-quorum(c.voters()), 0)
}

func quorum(voters int) int { return voters/2 + 1 }

func (c *Cluster) voters() int { return c.countVoters(func(Server) bool { return true }) }

func (c *Cluster) countVoters(match func(Server) bool) (n int) {
	for _, s := range c.Servers {
		if s.Voter && match(s) {
			n++
		}
	}
	return n
}

func (c *Cluster) find(id uint64) (Server, bool) {
	i := slices.IndexFunc(c.Servers, func(s Server) bool { return s.ID == id })
	if i < 0 {
		return Server{}, false
	}
	return c.Servers[i], true
}

// responsive reports whether s currently counts toward the quorum. Unlike health, this does not
// depend on the Autopilot configuration, so no setting can make a change unsafe.
func (c *Cluster) responsive(s Server) bool {
	return s.Leader || s.Answered && s.Silent <= c.Election
}

// minDeadTime is the minimum time without a response before a server is considered dead. The value
// exceeds the duration of a process restart.
const minDeadTime = 10 * time.Second

// dead reports whether s has been unresponsive long enough to be replaced. Learners have a longer
// timeout, because a learner is added before it starts and does not count toward quorum.
func (c *Cluster) dead(s Server) bool {
	limit := max(minDeadTime, 3*c.Election, c.Config.LastContactThreshold)
	if !s.Voter {
		return !s.Receiving && s.Silent/3 > limit
	}
	return s.Silent > limit
}
