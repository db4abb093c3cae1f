package bootstrap

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/server/peerapi"
	"holdfast.dev/holdfast/internal/store/state"
)

// This file decides, from one round of responses, how members with etcd data directories form one
// cluster. Every member computes the same Origin. See docs/decisions/0080-etcd-directory.md.

var (
	errDifferent = fault.New(fault.Conflict, "the members were not restored from the same snapshot with the same flags")
	errOutdated  = fault.New(fault.Conflict, "the cluster has continued without the data in member/")
	errAhead     = fault.New(fault.Conflict, "member/ may contain writes that the running cluster does not have")
	errDiverged  = fault.New(fault.Conflict, "the etcd members have inconsistent data")
)

const (
	rejoinHint = "To join the running cluster, run `etcdctl member remove` for this member if it is listed, run `etcdctl member add`, " +
		"move member/ out of the data directory, and start with --initial-cluster-state=existing"
	restoreAllHint = "Stop all members and restore the same snapshot on each, with the same --initial-cluster and --initial-cluster-token and each member's own --name. Nothing was changed"
)

// round holds a member's own offer and its peers' responses.
type round struct {
	own      peerapi.Offer
	answers  map[string]*peerapi.PeerStatus // by peer URL
	failures map[string]error
}

// outcome is the result of a round that found no conflict.
type outcome struct {
	origin  *peerapi.Origin // nil means keep waiting
	missing []string        // absent members and the reasons; if origin is set, they are not required
}

func (r *round) agree() (outcome, error) {
	for url, s := range r.answers {
		if s.Etcd {
			return outcome{}, refuseEtcd(url)
		}
	}
	if r.own.Restored {
		return r.agreeRestored()
	}
	return r.agreeStopped()
}

// of returns the response from a member's peer URLs, or the zero value if there is none.
func (r *round) of(m state.Member) *peerapi.PeerStatus {
	if m.ID == r.own.Member {
		return &peerapi.PeerStatus{Offer: &r.own}
	}
	for _, url := range m.PeerURLs {
		if s := r.answers[url]; s != nil {
			return s
		}
	}
	return &peerapi.PeerStatus{}
}

// absent explains why a member is not participating.
func (r *round) absent(m state.Member) string {
	why := "no response"
	if s := r.of(m); s.Cluster != 0 {
		why = "running with different data as cluster " + hexID(s.Cluster)
	} else if len(m.PeerURLs) > 0 && r.failures[m.PeerURLs[0]] != nil {
		why = r.failures[m.PeerURLs[0]].Error()
	}
	return named(m) + ": " + why
}

func named(m state.Member) string {
	return fmt.Sprintf("%s (%s)", m.Name, strings.Join(m.PeerURLs, ","))
}

func knows(s *peerapi.PeerStatus, member uint64) bool {
	return slices.Contains(s.Met, member) || slices.Contains(s.Removed, member)
}

func memberOf(members []state.Member, id uint64) (m state.Member, ok bool) {
	if i := slices.IndexFunc(members, func(m state.Member) bool { return m.ID == id }); i >= 0 {
		return members[i], true
	}
	return m, false
}

func voters(members []state.Member) (ids []uint64) {
	for _, m := range members {
		if !m.Learner {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

func quorum(members []state.Member) int { return len(voters(members))/2 + 1 }

// withLayout returns seed with large rows, unless a voter's offer rules them out: the voter runs an
// earlier release, or has already decided without them. Absent members and learners do not count, so
// that members of this release reach the same result whichever peers they have heard from.
func (r *round) withLayout(seed *peerapi.Offer) *peerapi.Offer {
	for _, m := range seed.Members {
		if s := r.of(m); awaited(m) && s.Offer != nil && (s.Offer.Level < state.LargeValueLevel || s.Origin != nil) {
			return seed
		}
	}
	return seed.WithLargeRows()
}

// restoredCluster returns the ID of a cluster that starts from a restored snapshot. etcd's own
// cluster ID depends only on the flags, so it would not exclude members that have a different
// snapshot, a different row layout or data from before the restore.
func restoredCluster(o *peerapi.Offer) uint64 {
	h := sha256.New()
	fmt.Fprintf(h, "%x %q", o.Cluster, o.Digest)
	for _, m := range o.Members {
		fmt.Fprintf(h, " %x %q %q", m.ID, m.Name, m.PeerURLs)
	}
	return max(binary.BigEndian.Uint64(h.Sum(nil)), 1)
}

// restoredAgain returns the ID to use instead of first when the same snapshot is restored over that
// cluster.
func restoredAgain(first uint64) uint64 { return max(^first, 1) }

// restoredOrigin returns the origin of cluster if it has started from this member's snapshot, or nil.
func (r *round) restoredOrigin(cluster uint64) *peerapi.Origin {
	for _, seed := range []*peerapi.Offer{&r.own, r.own.WithLargeRows()} {
		if first := restoredCluster(seed); cluster == first || cluster == restoredAgain(first) {
			return &peerapi.Origin{Cluster: cluster, Seed: *seed}
		}
	}
	return nil
}

// agreeRestored requires a majority of the members to have the same snapshot, just as etcd needs a
// majority to start. If the member list comes from the flags, agreeRestored requires all members,
// because the flags of an absent member may name only that member.
func (r *round) agreeRestored() (out outcome, differs error) {
	seed := r.withLayout(&r.own)
	first := restoredCluster(seed)
	cluster := first
	if slices.ContainsFunc(r.own.Members, func(m state.Member) bool { o := r.of(m).Offer; return o != nil && o.Former == first }) {
		cluster = restoredAgain(first)
	}
	same, others := 0, 0
	var running *peerapi.Origin
	twin := false // a cluster with the same ID is running from an earlier restore
	var second error
	for _, m := range r.own.Members {
		switch s := r.of(m); {
		case s.Offer != nil && s.Offer.Restored && s.Offer.Alone:
			second = refuseSecond(m.PeerURLs[0])
		case s.Offer != nil && s.Offer.Restored && s.Offer.Member == m.ID && restoredCluster(s.Offer) == restoredCluster(&r.own):
			same++
		case s.Offer != nil:
			differs = errDifferent.WithHint("%s %s. %s", named(m), difference(&r.own, s.Offer), restoreAllHint)
		case r.restoredOrigin(s.Cluster) != nil && !knows(s, r.own.Member):
			running = r.restoredOrigin(s.Cluster)
		case s.Origin != nil && s.Origin.Seed.Restored && s.Origin.Seed.Cluster == r.own.Cluster && !knows(s, r.own.Member):
			differs = errDifferent.WithHint("%s is already running and %s. Restore the same snapshot on this member. Nothing was changed", named(m), difference(&r.own, &s.Origin.Seed))
		case r.excludes(s):
			second = refuseSecond(m.PeerURLs[0])
		default:
			out.missing = append(out.missing, r.absent(m))
			if s.Cluster != 0 {
				others, twin = others+1, twin || s.Cluster == cluster
			}
		}
	}
	switch {
	case others >= quorum(r.own.Members):
		return outcome{}, errPreviousClusterRunning.WithHint("%s. To restore, stop all members and restore the snapshot on each. %s", strings.Join(out.missing, "; "), rejoinHint)
	case twin:
		return out, nil
	case running != nil:
		return outcome{origin: running}, nil
	case second != nil:
		return outcome{}, second
	case differs != nil:
		return outcome{}, differs
	case same == len(r.own.Members) || same >= quorum(r.own.Members) && !r.own.FromFlags:
		out.origin = &peerapi.Origin{Cluster: cluster, Seed: *seed}
	}
	return out, nil
}

// difference describes how another member's data directory differs from this member's.
func difference(own, other *peerapi.Offer) string {
	switch {
	case own.Restored && !other.Restored:
		return "has a data directory that etcd has used, while this member has a restored snapshot"
	case !own.Restored && other.Restored:
		return "has a restored snapshot, while this member has a data directory that etcd has used"
	case own.Restored && !own.SameData(other):
		return fmt.Sprintf("has a different snapshot (revision %d, while this member has %d)", other.Revision, own.Revision)
	case own.Restored && own.Cluster != other.Cluster:
		return "has the same snapshot, but a different --initial-cluster or --initial-cluster-token"
	case own.Cluster != other.Cluster:
		return fmt.Sprintf("has data from etcd cluster %s, while this member has data from cluster %s", hexID(other.Cluster), hexID(own.Cluster))
	}
	return "has another member's data directory, or uses different member names"
}
