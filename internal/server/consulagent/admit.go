package consulagent

import (
	"cmp"
	"context"
	"net/netip"
	"slices"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/consul/agentapi"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/node"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
)

// The errors for a server that asks to become a member.
var (
	// ErrBadServer means that the description of the server is invalid.
	ErrBadServer = fault.New(fault.Invalid, "this server cannot be taken in")
	// ErrTaken means that a member of that name or at that address exists.
	ErrTaken = fault.New(fault.Conflict, "a member of that name or at that address exists")
)

// admit adds a server as a learner. Autopilot decides when it votes. The server must answer at the address that it names, with a server
// certificate if the cluster requires those, and must confirm there that it belongs to no cluster. So no other program can have a member
// replaced.
func (a *Agent) admit(ctx context.Context, who policy.Principal, j agentapi.JoinRequest) (agentapi.JoinAnswer, error) {
	n := a.member.Load()
	if n == nil {
		return agentapi.JoinAnswer{}, agentapi.ErrNotMember
	}
	at, err := netip.ParseAddrPort(j.Address)
	switch {
	case !who.OpenWhenAuthOff():
		return agentapi.JoinAnswer{}, fault.New(fault.Denied, "only servers are taken in")
	case err != nil || at.Port() == 0 || at.Addr().IsUnspecified() || j.Name == "":
		return agentapi.JoinAnswer{}, ErrBadServer.WithHint("it needs a name and the address of its RPC as IP:PORT")
	}
	a.admits.Lock()
	defer a.admits.Unlock()
	free, err := a.client.Free(ctx, at.String())
	if err != nil {
		why := fault.From(err)
		return agentapi.JoinAnswer{}, ErrBadServer.WithHint("the leader asked it: %s", cmp.Or(why.Hint, why.Reason))
	}
	if !free {
		return agentapi.JoinAnswer{}, ErrTaken.WithHint("the server at %s belongs to a cluster", at)
	}
	member, err := a.addServer(ctx, n, j.Name, a.peerURL(at.String()))
	if err != nil {
		return agentapi.JoinAnswer{}, err
	}
	members, err := n.Core().Membership.Members(ctx, a.system, true)
	if err != nil {
		return agentapi.JoinAnswer{}, err
	}
	status, err := n.Core().Status(ctx, a.system)
	if err != nil {
		return agentapi.JoinAnswer{}, err
	}
	answer := agentapi.JoinAnswer{Cluster: n.ClusterID(), Member: member, Level: status.FeatureLevel}
	for _, m := range members {
		answer.Members = append(answer.Members, agentapi.JoinMember{ID: m.ID, Name: m.Name, Address: hostOf(m.PeerURLs), Learner: m.Learner})
	}
	return answer, nil
}

// addServer adds a learner, or returns the one that was already added for the same address. A member that has run at that address is removed:
// the server there has just confirmed that it has no data. A silent member of the same name at another address stays until Autopilot gives
// its place to the new server.
func (a *Agent) addServer(ctx context.Context, n *node.Node, name, peerURL string) (uint64, error) {
	members, err := n.Core().Membership.Members(ctx, a.system, true)
	if err != nil {
		return 0, err
	}
	var former state.Member
	for _, m := range members {
		here := slices.Equal(m.PeerURLs, []string{peerURL})
		switch {
		case here && unused(m, n.Raft().Peers):
			return m.ID, nil
		case here != (m.Name == name) && runs(n, m.ID):
			return 0, ErrTaken.WithHint("the server %q (%s) is still running: stop it, or give the new server another name and address", m.Name, hostOf(m.PeerURLs))
		case here:
			former = m
		}
	}
	if former.ID != 0 {
		a.log.Warn("a server without data has the address of a member, which is replaced", "server", name, "address", peerURL, "former", former.Name, "member", node.HexID(former.ID))
		if _, err := n.Core().Membership.MemberRemove(ctx, a.system, former.ID); err != nil {
			return 0, err
		}
	}
	added, _, err := n.Core().Membership.MemberAdd(ctx, a.system, []string{peerURL}, true)
	if err == nil {
		a.log.Info("took a server in", "server", name, "address", peerURL, "member", node.HexID(added.ID))
	}
	return added.ID, err
}

// unused reports whether a server can still become the member m. A learner has no name until it
// has caught up, but its ID is spent once it has connected.
func unused(m state.Member, peers []replica.PeerStatus) bool {
	heard := slices.ContainsFunc(peers, func(p replica.PeerStatus) bool { return p.ID == m.ID && !p.HeardAt.IsZero() })
	return m.Name == "" && !(m.Learner && heard)
}

// runs reports whether a member is n itself, or is connected to n.
func runs(n *node.Node, member uint64) bool {
	return member == n.MemberID() || slices.ContainsFunc(n.Raft().Peers, func(p replica.PeerStatus) bool { return p.ID == member && !p.ActiveSince.IsZero() })
}

// hostOf returns the host:port of the first peer URL.
func hostOf(peerURLs []string) string {
	for _, u := range peerURLs {
		if _, at, ok := cutScheme(u); ok {
			return at
		}
	}
	return ""
}

func cutScheme(u string) (scheme, rest string, ok bool) {
	for _, s := range []string{"https", "http"} {
		if len(u) > len(s)+3 && u[:len(s)+3] == s+"://" {
			return s, u[len(s)+3:], true
		}
	}
	return "", "", false
}

// memberNames returns the names of all members, for the agent of the leader.
func (a *Agent) memberNames(ctx context.Context) ([]string, error) {
	n := a.member.Load()
	if n == nil {
		return nil, agentapi.ErrNotMember
	}
	return n.MemberNames(ctx)
}
