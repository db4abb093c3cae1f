package joining

import (
	"context"
	"errors"
	"net/http"
	"slices"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/server/peerapi"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
)

// This file readmits a member of `holdfast etcd` that starts with an empty disk. The host proves
// its identity with its peer certificate files, which are stored elsewhere. Under `holdfast
// server`, a join token serves that purpose (see internal/pki/authority).

// LostMembers implements peerapi.Cluster, which serves members that have no log.
type LostMembers struct {
	View      member.View
	Core      *core.Core
	Replica   *replica.Replica
	Stateless bool            // the state could not be opened
	origin    *peerapi.Origin // nil unless this member imported etcd's data
}

// PeerStatus describes the cluster to a starting member.
func (l LostMembers) PeerStatus(ctx context.Context) (*peerapi.PeerStatus, error) {
	members, err := l.Members(ctx)
	if err != nil {
		return nil, err
	}
	s := &peerapi.PeerStatus{Cluster: l.View.ClusterID(), Members: members, Removed: l.Core.RemovedMembers(), Origin: l.origin}
	for _, p := range l.Replica.Status().Peers {
		if p.Directory != 0 || !p.HeardAt.IsZero() { // the state records the directory slightly later
			s.Met = append(s.Met, p.ID)
		}
	}
	return s, nil
}

// Members lists the members of the cluster.
func (l LostMembers) Members(ctx context.Context) ([]state.Member, error) {
	members, err := l.View.Members(ctx)
	if err == nil && l.Stateless && l.Core.State().Applied == 0 {
		err = errors.New("this member has no state, so it does not know the other members")
	}
	return members, err
}

// Replace readmits a member that the cluster has previously seen with a different data directory.
// Replace returns a zero ID if there is no such member.
func (l LostMembers) Replace(ctx context.Context, who policy.Principal, name string, peerURLs []string) (uint64, []state.Member, error) {
	members, err := l.View.Members(ctx) // local read: a bootstrapping cluster may need the caller for its quorum
	if err != nil {
		return 0, nil, err
	}
	i, begun := previousEntry(members, name, peerURLs)
	if i < 0 {
		return 0, nil, nil
	}
	known := begun || slices.ContainsFunc(l.Replica.Status().Peers, func(p replica.PeerStatus) bool { return p.ID == members[i].ID && p.Directory != 0 })
	switch {
	case !known && members[i].Learner && l.Core.Membership.IsReplacement(members[i].ID):
		return members[i].ID, members, nil // the response to an earlier request was lost
	case !known:
		return 0, nil, nil
	}
	if err := l.Core.RecordControl(who, "member replace", "member "+admintypes.HexID(members[i].ID)); err != nil {
		return 0, nil, err
	}
	added, all, found, err := l.Core.Membership.ReplaceMember(ctx, member.Self, name, peerURLs)
	if err == nil && !found {
		err = fault.New(fault.Conflict, "the member cannot be replaced").WithHint("%s is still responding or has never been ready. If that member is lost, remove it with `etcdctl member remove %s`", describe(members[i]), admintypes.HexID(members[i].ID))
	}
	return added.ID, all, err
}

// previousEntry returns the index in members of the member that is starting with an empty disk, or
// -1. The begun result is true if an earlier replacement was interrupted after the entry had
// released its addresses.
func previousEntry(members []state.Member, name string, peerURLs []string) (i int, begun bool) {
	if i := slices.IndexFunc(members, func(m state.Member) bool { return peerapi.SameURLs(m.PeerURLs, peerURLs) }); i >= 0 {
		return i, false
	}
	i = slices.IndexFunc(members, func(m state.Member) bool {
		successor, ok := state.Successor(m.PeerURLs)
		return ok && m.Name == name && !slices.ContainsFunc(members, func(x state.Member) bool { return x.ID == successor })
	})
	return i, i >= 0
}

// Handler serves the members that have no log yet.
func (e *EtcdDir) Handler(l LostMembers) http.Handler {
	l.origin = e.stored.Load().Origin
	return peerapi.NewHandler(e.ClusterID(), l, e.Env.Log)
}
