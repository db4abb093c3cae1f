package bootstrap

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/server/peerapi"
	"holdfast.dev/holdfast/internal/store/state"
)

// existing finds this member in the running cluster to which it was added. Like etcd, the method
// connects to the peer URLs with its peer identity. The method cannot use adminclient.Client, which
// connects to client ports.
func (cr *Creator) existing(ctx context.Context, peers []config.Peer, own int) (*Member, error) {
	var lastErr error
	for _, p := range peers {
		if p.Name == cr.Config.Name {
			continue
		}
		for _, u := range p.URLs {
			cluster, members, err := cr.Peers.Members(ctx, u)
			if errors.Is(err, peerapi.ErrEtcd) {
				return nil, refuseEtcd(u.String())
			}
			if err != nil {
				cr.Env.Log.Warn("failed to get the members from a peer", "url", u.String(), "error", err)
				lastErr = err
				continue
			}
			return cr.validateAgainstCluster(ctx, cluster, members, peers, own)
		}
	}
	return nil, errors.Join(errors.New("cannot fetch cluster info from peer urls: could not retrieve cluster information from the given URLs"), lastErr)
}

// validateAgainstCluster validates this member's --initial-cluster against the running cluster, as
// etcd does.
func (cr *Creator) validateAgainstCluster(ctx context.Context, cluster uint64, members []state.Member, peers []config.Peer, own int) (*Member, error) {
	refuse := func(reason string) (*Member, error) {
		return nil, fault.New(fault.Conflict, fmt.Sprintf("error validating peerURLs %s: %s", cr.Config.Bootstrap.InitialCluster, reason)).
			WithHint("%s", initialClusterHint(ctx, members, peers[own]))
	}
	if len(members) != len(peers) {
		return refuse("member count is unequal")
	}
	f := &Member{Members: members, Level: state.StaticLevel} // the cluster's current level arrives with a snapshot
	f.Cluster, f.Token = cluster, cr.Config.Bootstrap.Token
	for _, p := range peers {
		i := findMember(ctx, members, p.URLs)
		if i < 0 {
			return refuse(fmt.Sprintf("unmatched member while checking PeerURLs %v", p.URLs.Strings()))
		}
		if p.Name == peers[own].Name {
			f.Member = members[i].ID
		}
	}
	return f, nil
}

// indexAt returns the index of the member with these peer URLs, or -1.
func indexAt(members []state.Member, urls []string) int {
	return slices.IndexFunc(members, func(m state.Member) bool { return peerapi.SameURLs(m.PeerURLs, urls) })
}

// findMember is like indexAt, but also resolves host names.
func findMember(ctx context.Context, members []state.Member, urls config.URLs) int {
	if i := indexAt(members, urls.Strings()); i >= 0 {
		return i
	}
	return slices.IndexFunc(members, func(m state.Member) bool { return peerapi.SameAddresses(ctx, m.PeerURLs, urls) })
}

// initialClusterHint returns the hint for a member that cannot join a running cluster, either
// because it was not added or because its --initial-cluster is wrong.
func initialClusterHint(ctx context.Context, members []state.Member, own config.Peer) string {
	place := findMember(ctx, members, own.URLs)
	if place < 0 {
		return fmt.Sprintf("the running cluster has no member at %s: first run `holdfast ctl member add %s --peer-urls=%[1]s` on one of its members", own.URLs, own.Name)
	}
	members = slices.Clone(members)
	for i, m := range members {
		members[i].Name = cmp.Or(m.Name, hexID(m.ID))
	}
	members[place].Name = own.Name
	return "the running cluster has different members: start this member with --initial-cluster=" + initialCluster(members)
}
