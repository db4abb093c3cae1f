package consulagent

import (
	"context"
	"errors"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/server/membership"
	"holdfast.dev/holdfast/internal/server/node"
	"holdfast.dev/holdfast/internal/store/state"
)

// This file manages the lifecycle of a server's member. An agent can run several members in
// succession, because a server whose member was removed rejoins as a new member.

// How often a server looks for a cluster, and how often a member looks for its peers.
const (
	seekEvery  = 250 * time.Millisecond
	trackEvery = time.Second
)

// openMember starts a server's existing member, or bootstraps a cluster if there is no other server
// to check with first. All other cases need gossip and are handled by maintainMembership.
func (a *Agent) openMember(ctx context.Context) error {
	c := a.config.Consul
	if !c.Server {
		return nil
	}
	if err := a.loadFormation(); err != nil {
		return err
	}
	if err := a.openRecovery(); err != nil {
		return err
	}
	p := a.formation.Load()
	unasked := make([]membership.Answer, len(a.others(c.Retry))+len(c.AutoJoin)+len(a.expected(p))) // all silent
	switch d := membership.Decide(membership.Disk{Member: !a.data.Fresh(), Seen: p.Seen}, membership.Config{Expect: a.contact().Expect}, unasked); {
	case d.Action == membership.Start:
		if err := a.storeFormation(formationState{Seen: true}); err != nil || a.recovery != nil {
			return err
		}
		return a.startMember(ctx, nil)
	case d.Action == membership.Bootstrap && c.Bootstrap:
		return a.bootstrapAlone(ctx)
	}
	return nil
}

// startMember runs the member in the data directory. If f is not nil, startMember first creates
// that member, setting aside the data of a removed member. startMember starts nothing if the
// existing member was removed.
func (a *Agent) startMember(ctx context.Context, f *bootstrap.Member) error {
	b := node.AgentResources{Data: a.data, Registry: a.registry, Listener: a.peers.listen(), Peer: a.rpc, Enrolled: a.enrolled(), New: f}
	b.HTTPS, b.InsecureSettings, b.OtherCluster = a.web, a.insecureSettings, a.otherCluster.Load
	if f == nil && a.recovery != nil {
		b.Recover = a.recover
	}
	n, err := node.StartInAgent(ctx, a.config, a.env, b)
	if err != nil {
		_ = b.Listener.Close() // never fails
		if errors.Is(err, node.ErrRemoved) {
			a.logRemoved()
			return nil
		}
		a.fail(err) // the member may be partially created; only a restart can tell
		return err
	}
	a.member.Store(n)
	if s := n.Raft(); s.Applied > 0 && !s.Learner {
		a.local.Store(true)
	}
	a.owned.Go(func() { a.watchMember(n) })
	return a.storeFormation(formationState{Seen: true})
}

// watchMember monitors a member until it stops.
func (a *Agent) watchMember(n *node.Node) {
	select {
	case <-n.Ready():
		a.local.Store(true)
	case <-n.Stopping():
	case <-n.Done():
	}
	if err := ignoreRemoved(n.Wait()); err != nil {
		a.fail(err)
	}
	if a.ctx.Err() != nil {
		return
	}
	a.leaderSeen.Store(true) // assume a leader until the next survey
	a.local.Store(false)
	a.member.Store(nil)
	if !a.leaving.Load() {
		a.logRemoved()
	}
}

func (a *Agent) logRemoved() {
	a.log.Warn("this server was removed from its cluster and is rejoining as a new member", "hint",
		"this server's data is kept until the cluster admits the server, and is then set aside. To remove a server permanently, stop it")
}

// voter returns this server's member if it has the state and is a voter, and nil otherwise.
func (a *Agent) voter() *node.Node {
	if n := a.member.Load(); n != nil && a.local.Load() {
		return n
	}
	return nil
}

// maintainMembership keeps a server in a cluster until the agent stops. Once the agent is running,
// this is the only goroutine that starts members.
func (a *Agent) maintainMembership() {
	if a.recovery != nil {
		if err := a.startRecovered(); err != nil {
			a.fail(err)
			return
		}
	}
	var lastLogged repeated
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
		if errors.Is(err, errTwoClusters) {
			a.otherCluster.Store(fault.From(err))
		} else {
			a.otherCluster.Store(nil)
		}
		if lastLogged.isNew(err) {
			a.log.Warn("cluster membership is not settled yet; retrying", "error", err, "hint", fault.From(err).Hint)
		}
		if err != nil && !errors.Is(err, ErrNoCluster) {
			pause = trackEvery
		}
		if !wait.For(a.ctx, pause) {
			return
		}
	}
}

// track locates peers that have moved, and stops the member if its cluster has continued without
// it. The method sends no requests while all servers are connected.
func (a *Agent) track(n *node.Node) error {
	members, err := n.Core.Membership.Members(a.ctx, a.system, false)
	if err != nil {
		return nil // the member is stopping
	}
	status := n.Raft()
	connected := func(id uint64) bool { return isRunning(n, status, id) }
	servers := a.serversSeen()
	apart := slices.ContainsFunc(members, func(m state.Member) bool { return !connected(m.ID) })
	if !apart && !slices.ContainsFunc(servers, func(c contact) bool { return !isMember(members, c) }) {
		return nil
	}
	if status.Leader == 0 {
		servers = append(servers, a.claims.list(a.env.Now())...)
	}
	own := a.serverStatus(identity{})
	answers, _ := a.survey(a.ctx, own.identity, servers)
	rivals := slices.ContainsFunc(answers, func(s serverStatus) bool { return isRival(n, own, s) })
	for _, s := range answers {
		own.Leader = n.Raft().Leader != 0
		mutual := n.Removed(s.Member) || rivals && s.Epoch > own.Epoch // a server that joined a rival cluster has a new ID
		if !connected(s.Member) && leftBehind(own, s, mutual) {
			a.log.Warn("the cluster has continued without this member", "says", s.Name, "address", s.at)
			stop, cancel := node.StopContext()
			defer cancel()
			_ = n.Stop(stop) // watchMember handles the error
			return nil
		}
		if id := memberOf(own.Cluster, members, s); id != 0 && !connected(id) {
			n.AddPeerURL(id, a.peerURL(s.at))
		}
	}
	return a.findOtherClusters(n, own, answers)
}

// isRival reports whether other is a server that n's cluster removed and that was then forced to
// continue alone. The data of such a server predates the removal, so the server's higher epoch must
// be ignored.
func isRival(n *node.Node, own, other serverStatus) bool {
	return other.Cluster == own.Cluster && other.Epoch > own.Epoch && n.Removed(other.Member)
}

// leftBehind reports whether another server's response proves that own is no longer a member,
// because the cluster either removed it or was forced to continue without it. The mutual argument
// is true if own has also removed the other server.
func leftBehind(own, other serverStatus, mutual bool) bool {
	switch {
	case other.Cluster != own.Cluster || other.Member == own.Member || mutual:
		return false
	case own.Index > 0 && other.Epoch > own.Epoch:
		return true
	}
	return other.Dismissed && other.Epoch >= own.Epoch && !own.Leader
}

// memberOf returns a server's member ID in the given cluster, or 0. A server that runs an earlier
// release does not report its ID and is matched by name or address.
func memberOf(cluster uint64, members []state.Member, s serverStatus) uint64 {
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

// repeated suppresses repeated logging of the same error.
type repeated struct{ last string }

func (r *repeated) isNew(err error) bool {
	before := r.last
	if r.last = ""; err != nil {
		r.last = err.Error() + fault.From(err).Hint
	}
	return r.last != "" && r.last != before
}
