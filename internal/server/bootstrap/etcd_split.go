package bootstrap

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/server/membership"
	"holdfast.dev/holdfast/internal/server/peerapi"
	"holdfast.dev/holdfast/internal/store/state"
)

// This file prevents a snapshot that is restored on several hosts from becoming several clusters.
// kubeadm gives each node a different --initial-cluster, and the first node's flag names only that
// node.

// ErrSecondCluster is returned for a restored member if the other hosts have continued without it.
var ErrSecondCluster = fault.New(fault.Conflict, "starting from this snapshot would create a second cluster")

const joinRestoredChoice = "\n  - to join that cluster, one member at a time, run `etcdctl member add NAME --peer-urls=URL` there, move everything out of this data directory, " +
	"and start with the flags that the command prints"

// refuseSecond returns the error for a member that is not part of the cluster at url.
func refuseSecond(url string) error {
	return ErrSecondCluster.WithHint("the member at %s is starting or running a cluster without this member. Nothing was changed%s"+
		"\n  - to repeat the restore on all members, see docs/cluster/etcd-runbooks.md#several-members", url, joinRestoredChoice)
}

// excludes reports whether s is a running cluster in which no member has started at this member's
// peer URLs.
func (r *round) excludes(s *peerapi.PeerStatus) bool {
	self, _ := memberOf(r.own.Members, r.own.Member)
	return s.Cluster != 0 && !slices.ContainsFunc(s.Members, func(m state.Member) bool {
		return m.Name != "" && peerapi.SameURLs(m.PeerURLs, self.PeerURLs)
	})
}

// restoredApart reports whether s comes from a restore in which this host has never taken part.
func (r *round) restoredApart(s *peerapi.PeerStatus) bool {
	self, _ := memberOf(r.own.Members, r.own.Member)
	return s.Origin != nil && s.Origin.Seed.Restored && s.Origin.Cluster != r.own.Former && !slices.ContainsFunc(s.Members, func(m state.Member) bool {
		return peerapi.SameURLs(m.PeerURLs, self.PeerURLs) && knows(s, m.ID)
	})
}

// CheckSplitBrain returns ErrSecondCluster if a member that still runs alone after a restore must yield
// to a cluster at urls that was unreachable at the time. A cluster with several members has
// precedence, and otherwise the earlier restore, so that exactly one of two clusters yields.
func (cr *Creator) CheckSplitBrain(ctx context.Context, own *peerapi.Origin, urls []string) error {
	r := &round{own: own.Seed}
	answers, _ := cr.askOthers(ctx, urls)
	for url, s := range answers {
		if s.Cluster == 0 || s.Cluster == own.Cluster || !r.restoredApart(s) {
			continue
		}
		if len(s.Members) > 1 || cmp.Or(s.Origin.Time.Compare(own.Time), cmp.Compare(s.Cluster, own.Cluster)) < 0 {
			return ErrSecondCluster.WithHint("the member at %s runs a cluster that was restored separately, and lacks the writes that this member has accepted. "+
				"Keep a copy of this data directory%s", url, joinRestoredChoice)
		}
	}
	return nil
}

// rival returns an error if a peer has precedence over this member, which would start alone from a
// snapshot. Of several such members that have not decided yet, the lowest ID continues.
func (r *round) rival() error {
	for url, s := range r.answers {
		if o := s.Offer; r.restoredApart(s) || o != nil && o.Restored && o.Alone && o.Member <= r.own.Member {
			return refuseSecond(url)
		}
	}
	return nil
}

// refuseRunningMajority returns an error if the cluster to which this host belonged still has a
// quorum. That happens if a snapshot is restored into a new directory while the other members run.
func (r *round) refuseRunningMajority(own []string, previous Previous) error {
	var etcd []string
	running := map[uint64][]string{} // by cluster
	for _, url := range slices.Sorted(maps.Keys(r.answers)) {
		s, majority := r.answers[url], []string(nil)
		listed := slices.ContainsFunc(s.Members, func(m state.Member) bool { return peerapi.SameURLs(m.PeerURLs, own) })
		votes := slices.ContainsFunc(s.Members, func(m state.Member) bool { return !m.Learner && slices.Index(m.PeerURLs, url) == 0 })
		switch {
		case s.Etcd && slices.Contains(previous.Peers, url):
			if etcd = append(etcd, url); len(etcd) > previous.Voters/2 {
				majority = etcd
			}
		case listed && votes:
			if running[s.Cluster] = append(running[s.Cluster], url); len(running[s.Cluster]) >= quorum(s.Members) {
				majority = running[s.Cluster]
			}
		}
		if majority != nil {
			return errPreviousClusterRunning.WithHint("its members respond at %s. To restore, stop all members first. %s", strings.Join(majority, ", "), rejoinHint)
		}
	}
	return nil
}

// Previous describes the cluster that a member belonged to before a restore.
type Previous struct {
	Peers  []string // peer URLs of the other members, from a kept data directory or kubeadm's pods
	Voters int      // according to the snapshot; 0 if unknown
}

// watchForSplitBrain returns an error if another member restores the cluster from which this member is
// about to start alone.
func (cr *Creator) watchForSplitBrain(ctx context.Context, w *peerapi.Waiting, previous Previous) error {
	r := &round{own: w.Offer}
	urls := slices.Concat(previous.Peers, peerURLs(others(r.own.Members, r.own.Member)), cr.otherInitialURLs())
	if len(urls) == 0 && previous.Voters == 1 {
		return nil
	}
	for end := cr.Env.Now().Add(meetGrace); ; {
		last := !cr.Env.Now().Before(end)
		r.answers, r.failures = cr.askOthers(ctx, urls)
		if members := w.ExpectedBy.Load(); members != nil {
			return ErrSecondCluster.WithHint("the other members have already restored a cluster that includes this member. Move member/ out of the data directory, and restore "+
				"their snapshot with this member's --name and --initial-advertise-peer-urls, their --initial-cluster-token, and --initial-cluster=%s. Nothing was changed", initialCluster(*members))
		}
		if err := cmp.Or(r.rival(), r.refuseRunningMajority(cr.Config.Advertise.Peer.Strings(), previous)); err != nil {
			return err
		}
		if last || !wait.For(ctx, meetPause) {
			break
		}
	}
	if err := cr.refuseUnidentified(ctx, r, previous); err != nil {
		return err
	}
	if previous.Voters > 1 && ctx.Err() == nil {
		cr.Env.Log.Warn("starting a single-member cluster from the snapshot of a larger cluster", "previous-voters", previous.Voters,
			"hint", "do this on one host only; add each other member with `etcdctl member add`, and start it with an empty data directory")
	}
	return ctx.Err()
}

var errUnidentifiedPeers = fault.New(fault.Conflict, "a snapshot was restored into the data directory, but its previous cluster may still have a quorum")

// refuseUnidentified returns an error if peers that respond, but cannot be queried, may complete a
// quorum of this host's cluster. A failed handshake does not show that they have stopped.
func (cr *Creator) refuseUnidentified(ctx context.Context, r *round, previous Previous) error {
	suspects := slices.DeleteFunc(cr.Peers.Suspects(ctx, r.own.Former, slices.Collect(maps.Keys(r.failures))),
		func(a membership.Answer) bool { return a.Fact != membership.Running })
	running := len(suspects)
	for _, s := range r.answers {
		if s.Offer == nil {
			running++
		}
	}
	if len(suspects) == 0 || running <= previous.Voters/2 {
		return nil
	}
	return errUnidentifiedPeers.WithHint("one of its members is %s. To restore, stop all members first. Nothing was changed", suspects[0].Peer)
}

func others(members []state.Member, self uint64) []state.Member {
	return slices.DeleteFunc(slices.Clone(members), func(m state.Member) bool { return m.ID == self })
}

func initialCluster(members []state.Member) string {
	var parts []string
	for _, m := range members {
		for _, url := range m.PeerURLs {
			parts = append(parts, m.Name+"="+url)
		}
	}
	return strings.Join(parts, ",")
}

// Expect announces a restored cluster to its absent initial members, so that none of them starts
// alone. The origin may be nil.
func (cr *Creator) Expect(ctx context.Context, origin *peerapi.Origin, absent func(id uint64) bool) {
	if origin == nil || !origin.Seed.Restored {
		return
	}
	members := slices.DeleteFunc(others(origin.Seed.Members, origin.Seed.Member), func(m state.Member) bool { return !absent(m.ID) })
	cr.Peers.Expect(ctx, peerURLs(members), origin.Seed.Members)
}
