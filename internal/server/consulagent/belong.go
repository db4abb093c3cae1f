package consulagent

import (
	"context"
	"errors"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/server/node"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
)

// This file is the life of a server's member. An agent may have several, one after the other: when
// the cluster has removed its member, the server joins again as a new one.

// How often a server looks for a cluster, and how often a member looks for its peers.
const (
	seekEvery  = 250 * time.Millisecond
	trackEvery = time.Second
)

// openMember starts a server's existing member, or bootstraps a cluster if there is no other server
// to ask first. Everything else needs gossip, and is left to belong.
func (a *Agent) openMember(ctx context.Context) error {
	c := a.config.Consul
	if !c.Server {
		return nil
	}
	if err := a.loadPast(); err != nil {
		return err
	}
	if err := a.openRecovery(); err != nil {
		return err
	}
	switch p := a.past.Load(); {
	case !a.data.Fresh():
		if err := a.remember(past{Seen: true}); err != nil || a.recovery != nil {
			return err
		}
		return a.startMember(ctx, nil)
	case c.Bootstrap && len(a.others(c.Retry)) == 0 && !p.Seen && len(a.expected(p)) == 0:
		return a.bootstrapAlone(ctx)
	}
	return nil
}

// startMember runs the member in the data directory. If f is not nil, it creates that member first,
// and sets a removed one aside. It starts nothing if the existing member was removed.
func (a *Agent) startMember(ctx context.Context, f *node.NewMember) error {
	b := node.Borrowed{Data: a.data, Registry: a.registry, Listener: a.peers.listen(), Peer: a.rpc, New: f}
	if f == nil && a.recovery != nil {
		b.Recover = a.recover
	}
	n, err := node.StartBorrowed(ctx, a.config, a.env, b)
	if err != nil {
		_ = b.Listener.Close() // it never fails
		if errors.Is(err, node.ErrRemoved) {
			a.sayRemoved()
			return nil
		}
		a.fail(err) // a member may exist in part: only a new start can tell
		return err
	}
	a.member.Store(n)
	if s := n.Raft(); s.Applied > 0 && !s.Learner {
		a.local.Store(true)
	}
	a.owned.Go(func() { a.watchMember(n) })
	return a.remember(past{Seen: true})
}

// watchMember follows a member until it ends.
func (a *Agent) watchMember(n *node.Node) {
	select {
	case <-n.Ready():
		a.local.Store(true)
	case <-n.Ending():
	case <-n.Done():
	}
	if err := ignoreRemoved(n.Wait()); err != nil {
		a.fail(err)
	}
	if a.ctx.Err() != nil {
		return
	}
	a.leaderSeen.Store(true) // until a survey says otherwise
	a.local.Store(false)
	a.member.Store(nil)
	if !a.leaving.Load() {
		a.sayRemoved()
	}
}

func (a *Agent) sayRemoved() {
	a.log.Warn("this server was removed from its cluster, and joins it again as a new member", "hint",
		"its data stays in place until the cluster admits it, and is then set aside. To take a server out for good, stop it")
}

// voter returns the member of this server if it has the state and votes; otherwise nil.
func (a *Agent) voter() *node.Node {
	if n := a.member.Load(); n != nil && a.local.Load() {
		return n
	}
	return nil
}

// belong keeps a server in a cluster until the agent ends. Once the agent runs, no other goroutine
// starts a member.
func (a *Agent) belong() {
	if a.recovery != nil {
		if err := a.startRecovered(); err != nil {
			a.fail(err)
			return
		}
	}
	var said repeated
	for {
		var err error
		pause := trackEvery
		switch n := a.member.Load(); {
		case a.leaving.Load():
		case n == nil:
			err, pause = a.findCluster(a.ctx), seekEvery
		default:
			err = a.track(n)
		}
		if a.ctx.Err() != nil {
			return
		}
		if said.isNew(err) {
			a.log.Warn("not done yet; trying again", "error", err, "hint", fault.From(err).Hint)
		}
		if err != nil && !errors.Is(err, ErrNoCluster) {
			pause = trackEvery
		}
		if !wait.For(a.ctx, pause) {
			return
		}
	}
}

// track finds the peers of a member that have moved, and stops a member that its cluster has left
// behind. It asks no server while all are connected.
func (a *Agent) track(n *node.Node) error {
	members, err := n.Core().Membership.Members(a.ctx, a.system, false)
	if err != nil {
		return nil //nolint:nilerr // the member is ending
	}
	status := n.Raft()
	connected := func(id uint64) bool {
		return id == n.MemberID() || slices.ContainsFunc(status.Peers, func(p replica.PeerStatus) bool { return p.ID == id && !p.ActiveSince.IsZero() })
	}
	servers := a.serversSeen()
	apart := slices.ContainsFunc(members, func(m state.Member) bool { return !connected(m.ID) })
	if !apart && !slices.ContainsFunc(servers, func(c contact) bool { return !isMember(members, c) }) {
		return nil
	}
	if status.Leader == 0 {
		servers = append(servers, a.claims.list(a.env.Now())...)
	}
	own := a.standing(identity{})
	answers := a.survey(a.ctx, own.identity, servers)
	rivals := slices.ContainsFunc(answers, func(s standing) bool { return isRival(n, own, s) })
	for _, s := range answers {
		own.Leader = n.Raft().Leader != 0
		mutual := n.Removed(s.Member) || rivals && s.Epoch > own.Epoch // a server that has joined a rival has a new ID
		if !connected(s.Member) && leftBehind(own, s, mutual) {
			a.log.Warn("the cluster has continued without this member", "says", s.Name, "address", s.at)
			stop, cancel := node.StopContext()
			defer cancel()
			_ = n.Stop(stop) // watchMember handles the error
			return nil
		}
		if id := memberOf(own.Cluster, members, s); id != 0 && !connected(id) {
			n.Found(id, a.peerURL(s.at))
		}
	}
	return a.findOtherClusters(n, own, answers)
}

// isRival reports whether a server that n's cluster had removed was forced to continue alone. Its
// data is older than its removal, so its higher epoch proves nothing.
func isRival(n *node.Node, own, other standing) bool {
	return other.Cluster == own.Cluster && other.Epoch > own.Epoch && n.Removed(other.Member)
}

// leftBehind reports whether the answer of another server proves that own is no longer a member:
// the cluster was forced to continue without it, or has removed it. mutual says that own has removed
// the other server too.
func leftBehind(own, other standing, mutual bool) bool {
	switch {
	case other.Cluster != own.Cluster || other.Member == own.Member || mutual:
		return false
	case own.Index > 0 && other.Epoch > own.Epoch:
		return true
	}
	return other.Dismissed && other.Epoch >= own.Epoch && !own.Leader
}

// memberOf returns the id with which a server belongs to a cluster, or 0. An earlier release does
// not tell its id, so its name or its address counts.
func memberOf(cluster uint64, members []state.Member, s standing) uint64 {
	if !s.joined {
		if s.Cluster != cluster {
			return 0
		}
		return s.Member
	}
	i := slices.IndexFunc(members, func(m state.Member) bool { return m.Name == s.Name })
	if i < 0 {
		i = slices.IndexFunc(members, func(m state.Member) bool { return hostOf(m.PeerURLs) == s.at })
	}
	if i < 0 {
		return 0
	}
	return members[i].ID
}

// repeated keeps an error that persists from being logged again.
type repeated struct{ last string }

func (r *repeated) isNew(err error) bool {
	before := r.last
	if r.last = ""; err != nil {
		r.last = err.Error() + fault.From(err).Hint
	}
	return r.last != "" && r.last != before
}
