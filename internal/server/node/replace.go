package node

import (
	"context"
	"errors"
	"slices"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/peerapi"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
)

// This file takes a member of `holdfast etcd` in anew whose disk is empty. Its host proves who it is with the certificate files for peers,
// which are not on that disk. Under `holdfast server` a join token does the same (internal/pki/authority).

// lostMembers answers members without a log: it implements peerapi.Cluster.
type lostMembers struct {
	core      *core.Core
	replica   *replica.Replica
	stateless bool // the state could not be opened at this start
	cluster   uint64
	origin    *peerapi.Origin // nil: this member has imported nothing
}

// Standing describes the cluster for a member that starts.
func (l lostMembers) Standing(ctx context.Context) (*peerapi.Standing, error) {
	members, err := l.Members(ctx)
	if err != nil {
		return nil, err
	}
	s := &peerapi.Standing{Cluster: l.cluster, Members: members, Removed: l.core.RemovedMembers(), Origin: l.origin}
	for _, p := range l.replica.Status().Peers {
		if p.Directory != 0 || !p.HeardAt.IsZero() { // the state learns of a directory a little later
			s.Met = append(s.Met, p.ID)
		}
	}
	return s, nil
}

// Members lists the members of the cluster.
func (l lostMembers) Members(ctx context.Context) ([]state.Member, error) {
	members, err := l.core.Membership.Members(ctx, system, false)
	if err == nil && l.stateless && l.core.State().Applied == 0 {
		err = errors.New("without its state this member knows only itself")
	}
	return members, err
}

// Replace takes a member in anew that the cluster has met with another data directory. The zero id: there is none.
func (l lostMembers) Replace(ctx context.Context, who policy.Principal, name string, peerURLs []string) (uint64, []state.Member, error) {
	members, err := l.core.Membership.Members(ctx, system, false) // while a cluster begins there is no quorum to ask: it waits for who asks here
	if err != nil {
		return 0, nil, err
	}
	i, begun := formerEntry(members, name, peerURLs)
	if i < 0 {
		return 0, nil, nil
	}
	known := begun || slices.ContainsFunc(l.replica.Status().Peers, func(p replica.PeerStatus) bool { return p.ID == members[i].ID && p.Directory != 0 })
	switch {
	case !known && members[i].Learner && l.core.Membership.TakesPlace(members[i].ID):
		return members[i].ID, members, nil // the answer to an earlier question was lost
	case !known:
		return 0, nil, nil
	}
	if err := l.core.RecordControl(who, "member replace", "member "+HexID(members[i].ID)); err != nil {
		return 0, nil, err
	}
	added, all, found, err := l.core.Membership.ReplaceMember(ctx, system, name, peerURLs)
	if err == nil && !found {
		err = fault.New(fault.Conflict, "the member cannot be replaced").WithHint("%s answers, or has never been ready: if it is lost, remove it with `etcdctl member remove %s`", describe(members[i]), HexID(members[i].ID))
	}
	return added.ID, all, err
}

// formerEntry returns the place in members of one that starts with an empty disk, or -1. begun says that its replacement was cut off after the
// entry had given up its addresses.
func formerEntry(members []state.Member, name string, peerURLs []string) (i int, begun bool) {
	if i := slices.IndexFunc(members, func(m state.Member) bool { return peerapi.SameURLs(m.PeerURLs, peerURLs) }); i >= 0 {
		return i, false
	}
	i = slices.IndexFunc(members, func(m state.Member) bool {
		successor, ok := state.Successor(m.PeerURLs)
		return ok && m.Name == name && !slices.ContainsFunc(members, func(x state.Member) bool { return x.ID == successor })
	})
	return i, i >= 0
}
