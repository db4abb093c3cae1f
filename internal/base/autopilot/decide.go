package autopilot

import (
	"cmp"
	"slices"

	"holdfast.dev/holdfast/internal/base/fault"
)

// Change is a membership change. Changes are applied one at a time, in order.
type Change struct {
	Server  Server
	Promote bool   // if false, the server is removed
	Reason  string // reason for a removal, for logging
}

// ErrUnknownServer means that the Raft configuration has no such server.
var ErrUnknownServer = fault.New(fault.NotFound, "the server was not found in the Raft configuration")

var (
	errNotYet   = fault.New(fault.Conflict, "this server cannot be promoted to voter yet")
	errQuorum   = fault.New(fault.Conflict, "removing this server would break quorum")
	errTransfer = fault.New(fault.Conflict, "leadership cannot be transferred")
)

// minFaultTolerantVoters is the minimum number of voters that can tolerate a failure.
const minFaultTolerantVoters = 3

// Promotion returns the changes that promote a learner to voter, or an error that explains why it
// must wait. If the learner replaces a dead voter, that voter is removed first, because a promotion
// could increase the quorum size. The order is reversed only if min_quorum requires it.
func (c *Cluster) Promotion(id uint64) ([]Change, error) {
	learner, ok := c.find(id)
	if !ok {
		return nil, ErrUnknownServer
	}
	voters := c.voters()
	switch wait := c.Config.ServerStabilizationTime; {
	case !c.responsive(learner) || !learner.Healthy:
		return nil, errNotYet.WithHint("the server is not healthy; it must respond to the leader within last_contact_threshold (%s) and be at most max_trailing_logs (%d) entries behind",
			c.Config.LastContactThreshold, c.Config.MaxTrailingLogs)
	case c.Now.Sub(learner.StableSince) < wait:
		return nil, errNotYet.WithHint("no action is needed; the server must first be healthy for server_stabilization_time (%s)", wait)
	case c.countVoters(c.responsive) < quorum(voters):
		return nil, errNotYet.WithHint("too few voters are responding to the leader; start the servers that are down")
	}
	promote := Change{Server: learner, Promote: true}
	old, ok := c.predecessor(learner)
	if !ok || uint64(voters) < c.Config.MinQuorum {
		return []Change{promote}, nil
	}
	if !c.dead(old) {
		return nil, errNotYet.WithHint("no action is needed; server %q is not responding, and the leader is waiting for it to recover", old.Name)
	}
	remove := Change{Server: old, Reason: "the server is dead and a new server is replacing it"}
	if uint64(voters) == c.Config.MinQuorum {
		return []Change{promote, remove}, nil
	}
	return []Change{remove, promote}, nil
}

// predecessor returns the unresponsive voter that a learner would replace. A voter with the same
// name as the learner is preferred, because a matching name indicates that the server has rejoined
// after losing its data. Otherwise, predecessor returns the voter that has been unresponsive the
// longest.
func (c *Cluster) predecessor(learner Server) (Server, bool) {
	silent := c.unresponsive()
	if i := slices.IndexFunc(silent, func(s Server) bool { return s.Voter && sameName(s, learner) }); i >= 0 {
		return silent[i], true
	}
	if i := slices.IndexFunc(silent, func(s Server) bool { return s.Voter }); i >= 0 && c.Config.CleanupDeadServers {
		return silent[i], true
	}
	return Server{}, false
}

// unresponsive returns the unresponsive servers, starting with the server that has been silent the
// longest.
func (c *Cluster) unresponsive() []Server {
	silent := slices.DeleteFunc(slices.Clone(c.Servers), c.responsive)
	slices.SortStableFunc(silent, func(a, b Server) int { return cmp.Compare(b.Silent, a.Silent) })
	return silent
}

func sameName(a, b Server) bool { return a.ID != b.ID && a.Name != "" && a.Name == b.Name }

// Cleanup returns the next removal that does not depend on a learner. It returns false if there is
// none.
func (c *Cluster) Cleanup() (change Change, ok bool) {
	if c.countVoters(c.responsive) < quorum(c.voters()) {
		return Change{}, false
	}
	for _, s := range c.unresponsive() {
		if reason := c.whyRemove(s); reason != "" {
			return Change{Server: s, Reason: reason}, true
		}
	}
	return Change{}, false
}

// whyRemove returns the reason to remove an unresponsive server, or an empty string if the server
// should stay.
func (c *Cluster) whyRemove(s Server) string {
	voters := c.voters()
	switch {
	case s.Left && s.Silent > c.Election:
		return "the server has left"
	case !c.dead(s):
	case !s.Voter && c.Config.CleanupDeadServers:
		return "the server is a dead non-voter"
	case !s.Voter || uint64(voters) <= c.Config.MinQuorum:
	case c.countVoters(func(other Server) bool { return sameName(s, other) && c.responsive(other) }) > 0:
		return "the server is dead and another voter has the same name"
	case c.Config.CleanupDeadServers && voters > max(minFaultTolerantVoters, c.Expect):
		return "the server is dead and enough voters remain"
	}
	return ""
}

// Removal returns the change that removes a server on request, or an error if the removal is
// unsafe.
func (c *Cluster) Removal(id uint64) (Change, error) {
	s, ok := c.find(id)
	if !ok {
		return Change{}, ErrUnknownServer
	}
	if s.Voter {
		remaining := c.voters() - 1
		answering := c.countVoters(func(other Server) bool { return other.ID != id && c.responsive(other) })
		if remaining == 0 {
			return Change{}, errQuorum.WithHint("the server is the only voter")
		}
		if answering < quorum(remaining) {
			return Change{}, errQuorum.WithHint("only %d of the other %d voters are responding to the leader; start or remove the unresponsive voters first", answering, remaining)
		}
	}
	return Change{Server: s, Reason: "removal was requested"}, nil
}

// Successor returns the voter that should become the leader: the server with the given ID or, if id
// is 0, the most up-to-date follower.
func (c *Cluster) Successor(id uint64) (Server, error) {
	if id != 0 {
		switch s, ok := c.find(id); {
		case !ok:
			return Server{}, ErrUnknownServer
		case !s.Voter:
			return Server{}, errTransfer.WithHint("server %q is not a voter yet", s.Name)
		case !c.responsive(s):
			return Server{}, errTransfer.WithHint("server %q is not responding to the leader", s.Name)
		default:
			return s, nil
		}
	}
	followers := slices.DeleteFunc(slices.Clone(c.Servers), func(s Server) bool { return s.Leader || !s.Voter || !c.responsive(s) })
	if len(followers) == 0 {
		return Server{}, errTransfer.WithHint("no other voter is responding to the leader")
	}
	return slices.MinFunc(followers, func(a, b Server) int {
		return cmp.Or(cmp.Compare(a.Silent, b.Silent), cmp.Compare(b.Index, a.Index))
	}), nil
}
