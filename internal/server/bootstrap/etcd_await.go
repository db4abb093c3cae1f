package bootstrap

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/etcd/etcdimport"
	"holdfast.dev/holdfast/internal/server/membership"
	"holdfast.dev/holdfast/internal/server/peerapi"
	"holdfast.dev/holdfast/internal/store/state"
)

const (
	meetPause = 200 * time.Millisecond
	// meetGrace is how long a majority waits for the remaining members, so that a mismatched
	// snapshot stops all members. A member that refuses to start also keeps running for this
	// duration, so that its peers can retrieve the reason.
	meetGrace  = 3 * time.Second
	meetRemind = 30 * time.Second
)

var (
	errContradicts = fault.New(fault.Conflict, "the flags conflict with the contents of the data directory")
	// ErrOthersAnswer refuses a forced recovery.
	ErrOthersAnswer = fault.New(fault.Conflict, "--force-new-cluster is refused: another member of the cluster is running")
)

// Fit checks the offer for etcd's files against the flags. As in etcd, the member list in the files
// takes precedence. The exception is a snapshot that was restored without specifying any member.
// A discovery URL never applies, because the member has data.
func (cr *Creator) Fit(ctx context.Context, o *peerapi.Offer) error {
	c := cr.Config
	if unnamed(o) && !c.Bootstrap.ForceNewCluster {
		discovery := &etcdDiscovery{config: c, env: cr.Env}
		if err := discovery.checkRestore(); err != nil {
			return err
		}
		if err := discovery.find(ctx); err != nil {
			return err
		}
		f, _, err := cr.initial(ctx, discovery.token)
		if err != nil {
			return err
		}
		o.Cluster, o.Member, o.Members = f.Cluster, f.Member, f.Members
		slices.SortFunc(o.Members, func(a, b state.Member) int { return cmp.Compare(a.ID, b.ID) })
		o.FromFlags, o.Alone = true, len(o.Members) == 1
		return nil
	}
	o.Alone = c.Bootstrap.ForceNewCluster || len(o.Members) == 1
	return contradiction(c, o)
}

// unnamed reports whether the snapshot was restored with etcdutl's default flags, as in the
// Kubernetes documentation.
func unnamed(o *peerapi.Offer) bool {
	return o.Restored && len(o.Members) == 1 && o.Members[0].Name == config.DefaultName && slices.Equal(o.Members[0].PeerURLs, []string{"http://localhost:2380"})
}

func contradiction(c *config.Config, o *peerapi.Offer) error {
	own, ok := memberOf(o.Members, o.Member)
	peers, _ := config.ParseInitialCluster(c.Bootstrap.InitialCluster) // empty when discovery is used
	other := slices.IndexFunc(o.Members, func(m state.Member) bool {
		return m.ID != o.Member && peerapi.SameURLs(m.PeerURLs, c.Advertise.Peer.Strings())
	})
	switch {
	case c.Bootstrap.ForceNewCluster:
	case !ok && (o.Unapplied > 0 || len(o.Members) == 0):
		return etcdimport.ErrUnapplied.WithHint("the database does not list this member yet. Nothing was changed. %s", etcdimport.StopCleanly)
	case !ok:
		return errOutdated.WithHint("this member was removed from the etcd cluster. %s", rejoinHint)
	case other >= 0:
		return errContradicts.WithHint("the flags describe %s, but member/ belongs to %s. Each member needs its own data directory: restore the snapshot with this member's --name and --initial-advertise-peer-urls",
			named(o.Members[other]), named(own))
	case o.Restored && len(o.Members) == 1 && len(peers) > 1:
		return errContradicts.WithHint("--initial-cluster lists %d members, but the snapshot was restored for %s alone. To form one cluster, restore it on every member with --initial-cluster=%s. "+
			"Alternatively, start one member once with --force-new-cluster, and add the others with `etcdctl member add`", len(peers), named(own), c.Bootstrap.InitialCluster)
	}
	return nil
}

// AwaitAgreement waits until the members with etcd data directories agree on the origin of their cluster.
// Meanwhile, the caller must serve w to the peers.
func (cr *Creator) AwaitAgreement(ctx context.Context, w *peerapi.Waiting, previous Previous) (*peerapi.Origin, error) {
	own := w.Offer
	if own.Alone && own.Restored {
		if err := cr.watchForSplitBrain(ctx, w, previous); err != nil {
			return nil, err
		}
	}
	if own.Alone {
		return cr.alone(ctx, own)
	}
	r := &round{own: own}
	var enough, lastLogged time.Time
	var last []string
	for {
		members := own.Members
		if seed := r.seed(); seed != nil { // the seed may list members that were added later
			members = slices.Concat(members, seed.Members)
		}
		r.answers, r.failures = cr.askOthers(ctx, peerURLs(others(members, own.Member)))
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		out, err := r.agree()
		now := cr.Env.Now()
		switch {
		case err != nil:
			if r.othersWait() {
				wait.For(ctx, meetGrace) // the error is returned even if the wait is canceled
			}
			return nil, err
		case out.origin == nil:
			enough = time.Time{}
		case len(out.missing) == 0 || !enough.IsZero() && now.Sub(enough) >= meetGrace:
			return out.origin, nil
		case enough.IsZero():
			enough = now
		}
		if len(out.missing) != len(last) || now.Sub(lastLogged) >= meetRemind {
			last, lastLogged = out.missing, now
			cr.Env.Log.Warn("waiting for the other members before importing etcd's data", "waiting-for", strings.Join(out.missing, "; "), "hint", waitHint(&own))
		}
		if !wait.For(ctx, meetPause) {
			return nil, ctx.Err()
		}
	}
}

func waitHint(own *peerapi.Offer) string {
	if own.FromFlags {
		return "restore the same snapshot on all other members and start them. To start with only a majority, pass --name, --initial-advertise-peer-urls and " +
			"the complete --initial-cluster to `etcdutl snapshot restore` on every member"
	}
	if own.Restored {
		return "restore the same snapshot on the other members and start them; a majority is enough. To continue with this member alone, start it once with --force-new-cluster"
	}
	return "start `holdfast etcd` on every member, each with its own data directory; nothing is changed until all members are running. " +
		"If a member is permanently lost, first start etcd again and remove that member with `etcdctl member remove`"
}

func (r *round) othersWait() bool {
	for _, s := range r.answers {
		if s.Offer != nil {
			return true
		}
	}
	return false
}

// alone returns the origin of a cluster that consists of only this member.
func (cr *Creator) alone(ctx context.Context, own peerapi.Offer) (*peerapi.Origin, error) {
	if own.Unapplied > 0 {
		return nil, etcdimport.ErrUnapplied.WithHint("the log has writes up to entry %d, but the database ends at entry %d. Nothing was changed. %s. "+
			"If etcd has lost its quorum, start etcd on this member only, with --force-new-cluster", own.Unapplied, own.Applied, etcdimport.StopCleanly)
	}
	self, ok := memberOf(own.Members, own.Member)
	if !ok || own.Restored {
		self = state.Member{ID: own.Member, Name: cr.Config.Name, PeerURLs: cr.Config.Advertise.Peer.Strings()}
	}
	self.Learner = false
	origin := &peerapi.Origin{Cluster: own.Cluster, Seed: own}
	origin.Seed.Members = []state.Member{self}
	if own.Restored { // see restoredCluster; no other member has to compute the same ID
		var err error
		origin.Cluster, err = RandomID(cr.Env.Rand)
		return origin, err
	}
	origin.Index, origin.Term = own.Last, own.Term
	if len(own.Members) == 1 {
		return origin, nil
	}
	statuses, failures := cr.askOthers(ctx, peerURLs(own.Members))
	answers := cr.Peers.Suspects(ctx, own.Cluster, slices.Collect(maps.Keys(failures)))
	for url, s := range statuses {
		if s.Etcd || s.Cluster == own.Cluster || s.Offer != nil && s.Offer.Cluster == own.Cluster {
			answers = append(answers, membership.Answer{Peer: "at " + url, Fact: membership.Running})
		}
	}
	if d := membership.Decide(membership.Disk{Member: true}, membership.Config{Force: true}, answers); d.Action != membership.Force {
		return nil, ErrOthersAnswer.WithHint("the running member is %s\n  - if all members have their data, start them without the flag\n  - if the majority is permanently lost, first stop all other members", d.Peer)
	}
	cr.Env.Log.Warn("forced a new cluster with only this member; writes that only the other etcd members had are lost", "applied-index", own.Applied, "revision", own.Revision)
	return origin, ctx.Err()
}

// Imported returns the member that own becomes in the cluster described by origin. Voters is set if
// the member loads its own database. If the member's data differs from the seed's data, Voters is
// not set and the leader sends the member a snapshot.
func Imported(origin *peerapi.Origin, own *peerapi.Offer) *Member {
	f := &Member{Cluster: origin.Cluster, Member: own.Member, Members: origin.Seed.Members, Level: state.StaticLevel}
	if ids := voters(f.Members); own.SameData(&origin.Seed) && slices.Contains(ids, own.Member) {
		f.Voters = ids
		if len(f.Members) == 1 || origin.Seed.LargeRows() { // a sole member needs no agreement
			f.Level = state.LargeValueLevel
		}
	}
	return f
}
