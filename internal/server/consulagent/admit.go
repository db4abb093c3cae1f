package consulagent

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/consul/agentapi"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/node"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
)

// Errors returned to a server that asks to join.
var (
	// ErrBadServer means that the server's join request is invalid.
	ErrBadServer = fault.New(fault.Invalid, "this server cannot be admitted")
	// ErrTaken means that a member with the same name or address already exists.
	ErrTaken = fault.New(fault.Conflict, "a member with that name or address already exists")
)

// admit adds a server as a learner. Autopilot promotes the learner later. The server must respond
// at the address in its request, with a server certificate if the cluster requires certificates,
// and must confirm that it does not belong to a cluster. These checks prevent other programs from
// causing a member to be replaced.
func (a *Agent) admit(ctx context.Context, who policy.Principal, j agentapi.JoinRequest) (agentapi.JoinAnswer, error) {
	n := a.member.Load()
	if n == nil {
		return agentapi.JoinAnswer{}, agentapi.ErrNotMember
	}
	at, err := netip.ParseAddrPort(j.Address)
	switch {
	case !isServerCaller(who):
		return agentapi.JoinAnswer{}, fault.New(fault.Denied, "only servers can join the cluster")
	case err != nil || at.Port() == 0 || at.Addr().IsUnspecified() || j.Name == "":
		return agentapi.JoinAnswer{}, ErrBadServer.WithHint("the server must have a name and an RPC address of the form IP:PORT")
	case a.acl.tokens.Enabled() && !a.knownToGossip(j):
		return agentapi.JoinAnswer{}, ErrBadServer.WithHint("ACLs are enabled, so the server must first be a member of the gossip pool")
	}
	a.admitMu.Lock()
	defer a.admitMu.Unlock()
	free, err := a.client.Free(ctx, at.String())
	if err != nil {
		why := fault.From(err)
		return agentapi.JoinAnswer{}, ErrBadServer.WithHint("the leader could not verify the server: %s", cmp.Or(why.Hint, why.Reason))
	}
	if !free {
		return agentapi.JoinAnswer{}, ErrTaken.WithHint("the server at %s already belongs to a cluster", at)
	}
	member, err := a.addServer(ctx, n, j.Name, a.peerURL(at.String()))
	if err != nil {
		return agentapi.JoinAnswer{}, err
	}
	members, err := n.Core.Membership.Members(ctx, a.system, true)
	if err != nil {
		return agentapi.JoinAnswer{}, err
	}
	status, err := n.Core.Status(ctx, a.system)
	if err != nil {
		return agentapi.JoinAnswer{}, err
	}
	answer := agentapi.JoinAnswer{Cluster: n.ClusterID(), Member: member, Level: status.FeatureLevel}
	for _, m := range members {
		answer.Members = append(answer.Members, agentapi.JoinMember{ID: m.ID, Name: m.Name, Address: hostOf(m.PeerURLs), Learner: m.Learner})
	}
	return answer, nil
}

// addServer adds a learner, or returns the learner that was already added for the same address. A
// member that previously ran at that address is removed, because the server at that address has
// just confirmed that it has no data. An unreachable member with the same name at another address
// stays until Autopilot replaces it with the new server.
func (a *Agent) addServer(ctx context.Context, n *node.Node, name, peerURL string) (uint64, error) {
	members, err := n.Core.Membership.Members(ctx, a.system, true)
	if err != nil {
		return 0, err
	}
	var former state.Member
	for _, m := range members {
		here := slices.Equal(m.PeerURLs, []string{peerURL})
		switch {
		case here && unused(m, n.Raft().Peers):
			return m.ID, nil
		case here != (m.Name == name) && isRunning(n, n.Raft(), m.ID):
			return 0, ErrTaken.WithHint("the server %q (%s) is still running: stop it, or give the new server a different name and address", m.Name, hostOf(m.PeerURLs))
		case here:
			former = m
		}
	}
	if former.ID != 0 {
		a.log.Warn("replacing a member with an empty server at the same address", "server", name, "address", peerURL, "former", former.Name, "member", admintypes.HexID(former.ID))
		if _, err := n.Core.Membership.MemberRemove(ctx, a.system, former.ID); err != nil {
			return 0, err
		}
	}
	added, _, err := n.Core.Membership.MemberAdd(ctx, a.system, []string{peerURL}, true)
	if err == nil {
		a.log.Info("admitted a server", "server", name, "address", peerURL, "member", admintypes.HexID(added.ID))
	}
	return added.ID, err
}

// unused reports whether a server can still become the member m. A learner has no name until it has
// caught up, but its ID cannot be reused once the learner has connected.
func unused(m state.Member, peers []replica.PeerStatus) bool {
	heard := slices.ContainsFunc(peers, func(p replica.PeerStatus) bool { return p.ID == m.ID && !p.HeardAt.IsZero() })
	return m.Name == "" && !(m.Learner && heard)
}

// isRunning reports whether a member is n itself or is connected to n.
func isRunning(n *node.Node, status replica.Status, member uint64) bool {
	return member == n.MemberID() || slices.ContainsFunc(status.Peers, func(p replica.PeerStatus) bool { return p.ID == member && !p.ActiveSince.IsZero() })
}

// hostOf returns the host:port of the first peer URL.
func hostOf(peerURLs []string) string {
	for _, u := range peerURLs {
		if scheme, at, _ := strings.Cut(u, "://"); at != "" && (scheme == "https" || scheme == "http") {
			return at
		}
	}
	return ""
}

// memberNames returns the names of all members, for use by the leader's agent.
func (a *Agent) memberNames(ctx context.Context) ([]string, error) {
	n := a.member.Load()
	if n == nil {
		return nil, agentapi.ErrNotMember
	}
	return n.MemberNames(ctx)
}
