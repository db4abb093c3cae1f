package bootstrap

import (
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/etcd/etcdimport"
	"holdfast.dev/holdfast/internal/server/peerapi"
	"holdfast.dev/holdfast/internal/store/state"
)

// This file decides how the members of a stopped etcd continue their cluster.

const repairHint = "Nothing was changed. Start etcd again, compare the members with `etcdctl endpoint hashkv --cluster`, and replace any member whose data is wrong"

// awaited reports whether the import has to wait for a member. The function skips learners, which
// acknowledge no writes, and members without a name, which were added but never started.
func awaited(m state.Member) bool { return !m.Learner && m.Name != "" }

// seed returns the offer with the highest applied index, or nil if no voter has made an offer.
func (r *round) seed() (seed *peerapi.Offer) {
	consider := func(o *peerapi.Offer) {
		if !r.sameCluster(o) {
			return
		}
		if m, _ := memberOf(o.Members, o.Member); awaited(m) && (seed == nil || o.Applied > seed.Applied || o.Applied == seed.Applied && o.Member < seed.Member) {
			seed = o
		}
	}
	consider(&r.own)
	for _, s := range r.answers {
		consider(s.Offer)
	}
	return seed
}

// agreeStopped requires all voters, because any of them may have the newest writes.
func (r *round) agreeStopped() (out outcome, err error) {
	if out.origin, err = r.runningOrigin(); out.origin != nil || err != nil {
		return out, err
	}
	seed, members := r.seed(), r.own.Members
	if seed != nil {
		members = seed.Members
	}
	if _, ok := memberOf(members, r.own.Member); !ok {
		return out, errOutdated.WithHint("this member was removed from the etcd cluster. %s", rejoinHint)
	}
	var offers []*peerapi.Offer // of the awaited members
	others, complete := 0, true
	for _, m := range members {
		switch s := r.of(m); {
		case s.Offer == nil && m.Name != "":
			out.missing, complete = append(out.missing, r.absent(m)), complete && !awaited(m)
			if awaited(m) && s.Cluster != 0 && s.Cluster != r.own.Cluster {
				others++
			}
		case !awaited(m):
		case !r.sameCluster(s.Offer) || s.Offer.Member != m.ID:
			return out, errDifferent.WithHint("%s %s. Give each member its own data directory from the same cluster, or restore a snapshot on all members (docs/cluster/etcd-runbooks.md#several-members). Nothing was changed", named(m), difference(&r.own, s.Offer))
		default:
			offers = append(offers, s.Offer)
		}
	}
	switch {
	case others >= quorum(members):
		return out, errOutdated.WithHint("%s. %s", strings.Join(out.missing, "; "), rejoinHint)
	case !complete:
		return out, nil
	case seed == nil || len(offers) < quorum(members):
		return out, fault.New(fault.Conflict, "the etcd cluster has no quorum, because too many of its members have never started").
			WithHint("on the member with the newest data only, start once with --force-new-cluster, and then add the other members again")
	}
	if err := r.checkSeed(seed, offers); err != nil {
		return out, err
	}
	out.origin = &peerapi.Origin{Cluster: r.own.Cluster, Seed: *r.withLayout(seed)}
	if !slices.ContainsFunc(offers, fromEarlierRelease) { // all members must start at the same position
		for _, o := range offers {
			out.origin.Index, out.origin.Term = max(out.origin.Index, o.Last), max(out.origin.Term, o.Term)
		}
	}
	for _, s := range r.answers { // a member may have changed its release since a peer decided
		if r.sameCluster(s.Offer) && s.Origin != nil {
			out.origin.Index, out.origin.Term = s.Origin.Index, s.Origin.Term
		}
	}
	return out, nil
}

// sameCluster reports whether o, which may be nil, comes from this member's stopped cluster.
func (r *round) sameCluster(o *peerapi.Offer) bool {
	return o != nil && !o.Restored && o.Cluster == r.own.Cluster
}

func fromEarlierRelease(o *peerapi.Offer) bool { return o.Term == 0 }

// checkSeed returns an error if any member that has responded, whatever its role, may have an
// acknowledged write that the seed lacks. offers holds the offers of the awaited members.
func (r *round) checkSeed(seed *peerapi.Offer, offers []*peerapi.Offer) error {
	if seed.Corrupt {
		return errDiverged.WithHint("etcd's CORRUPT alarm is raised. %s. Then run `etcdctl alarm disarm`", repairHint)
	}
	// The last member to stop often has proposals that no other member has received. etcd cannot
	// have acknowledged a proposal that is missing from a majority of the logs.
	longer := len(voters(seed.Members))
	for _, o := range offers {
		if o.Last <= seed.Applied {
			longer--
		}
	}
	mayHaveCommitted := longer >= quorum(seed.Members) || slices.ContainsFunc(offers, fromEarlierRelease)
	for _, m := range slices.Concat(seed.Members, r.own.Members) {
		switch o := r.of(m).Offer; {
		case !r.sameCluster(o):
		case o.Unapplied > seed.Applied && (mayHaveCommitted || o.Commit > seed.Applied):
			return etcdimport.ErrUnapplied.WithHint("the log of %s has writes up to entry %d, but the newest database ends at entry %d. Nothing was changed. %s",
				named(m), o.Unapplied, seed.Applied, etcdimport.StopCleanly)
		case newer(o, seed) || o.Applied == seed.Applied && o.Revision != seed.Revision:
			return errDiverged.WithHint("%s has revision %d at entry %d, but the newest voter has revision %d at entry %d. %s",
				named(m), o.Revision, o.Applied, seed.Revision, seed.Applied, repairHint)
		}
	}
	return nil
}

// newer reports whether o has committed changes that the seed lacks.
func newer(o, seed *peerapi.Offer) bool {
	return o.Revision > seed.Revision || o.Applied > seed.Applied && !o.SameData(seed) || min(o.Unapplied, o.Commit) > seed.Applied
}

// runningOrigin returns the origin of the cluster if other members have already started it.
func (r *round) runningOrigin() (origin *peerapi.Origin, err error) {
	for url, s := range r.answers {
		if s.Cluster != r.own.Cluster {
			continue
		}
		if _, listed := memberOf(s.Members, r.own.Member); !listed || knows(s, r.own.Member) {
			return nil, errOutdated.WithHint("the cluster is running at %s, and this member has either been removed from that cluster or already been started in it. %s", url, rejoinHint)
		}
		if o := s.Origin; o != nil && (origin == nil || o.Term > origin.Term) { // an earlier release omits the position
			origin = &peerapi.Origin{Cluster: s.Cluster, Seed: o.Seed, Index: o.Index, Term: o.Term}
		}
	}
	if origin == nil {
		return nil, nil
	}
	own, seed := &r.own, &origin.Seed
	examined := own.Last <= origin.Index && own.Term <= origin.Term // checkSeed has seen this log
	if m, _ := memberOf(seed.Members, own.Member); newer(own, seed) || awaited(m) && !examined && max(own.Applied, own.Unapplied) > seed.Applied {
		return nil, errAhead.WithHint("this directory is newer than entry %d, which the other members have imported. Make a copy of member/ and decide which data to keep. %s", seed.Applied, rejoinHint)
	}
	return origin, nil
}
